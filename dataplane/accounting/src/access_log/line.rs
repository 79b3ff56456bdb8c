//! One line of the access log.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use guideway_plan::node::Protocol;
use guideway_plan::session::{Performance, SessionUid};
use guideway_plan::values::ClientIdentity;
use serde::{Serialize, Serializer};

use crate::close_reason::CloseReason;
use crate::counters::Names;

/// An access log entry before formatting.
#[derive(Debug)]
pub struct Line {
    /// When the event happened.
    pub time: SystemTime,
    /// `None` for a client that was refused before it had a session.
    pub id: Option<SessionUid>,
    /// TCP or UDP.
    pub protocol: Protocol,
    /// The listener and route.
    pub names: Arc<Names>,
    /// The client's address.
    pub client: SocketAddr,
    /// The TCP peer, if a PROXY header supplied the client's address.
    pub peer: Option<SocketAddr>,
    /// The address that the client connected to.
    pub local: SocketAddr,
    /// This node's source address toward the endpoint.
    pub source: Option<SocketAddr>,
    /// The last endpoint that was tried.
    pub endpoint: Option<SocketAddr>,
    /// The number of endpoints tried.
    pub tries: u8,
    /// The errno of the last failed attempt.
    pub connect_errno: Option<u16>,
    /// The ClientHello's fields, if one was read.
    pub hello: Option<TlsInfo>,
    /// The identity in the client's certificate.
    pub identity: Option<Arc<ClientIdentity>>,
    /// `None` in an open line.
    pub closing: Option<Closing>,
}

/// The logged fields of a ClientHello.
#[derive(Clone, Debug)]
pub struct TlsInfo {
    /// The server name (SNI).
    pub name: Option<Arc<str>>,
    /// The ALPN protocols, separated by commas.
    pub protocols: Option<Arc<str>>,
    /// The TLS version, such as `1.3`; `None` if the name is the `Host` of an HTTP request.
    pub version: Option<&'static str>,
}

/// The additional fields of a close line.
#[derive(Debug)]
pub struct Closing {
    /// Bytes from the client.
    pub to_endpoint: u64,
    /// `None` if replies bypass the node.
    pub to_client: Option<u64>,
    /// Datagrams of a UDP flow to the endpoint and to the client.
    pub datagrams: Option<[u64; 2]>,
    /// The session's duration.
    pub duration: Duration,
    /// The close reason.
    pub reason: CloseReason,
    /// Response time, round-trip times and retransmissions.
    pub performance: Performance,
}

/// The JSON form of a line. Fields are written in this order.
#[derive(Serialize)]
struct Json<'a> {
    /// RFC 3339 with milliseconds, UTC.
    #[serde(serialize_with = "milliseconds")]
    time: SystemTime,
    event: &'static str,
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "id")]
    id: Option<SessionUid>,
    protocol: &'static str,
    #[serde(serialize_with = "listener")]
    listener: &'a Names,
    /// Empty without a route.
    route: &'a str,
    client: SocketAddr,
    #[serde(skip_serializing_if = "Option::is_none")]
    peer: Option<SocketAddr>,
    local: SocketAddr,
    source: Option<SocketAddr>,
    endpoint: Option<SocketAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    server: Option<&'a str>,
    tries: u8,
    /// errno of the last attempt that failed.
    connect_errno: Option<u16>,
    #[serde(flatten)]
    hello: Option<JsonHello<'a>>,
    #[serde(flatten)]
    identity: Option<JsonIdentity<'a>>,
    #[serde(flatten)]
    closing: Option<JsonClosing>,
}

/// Only in lines of sessions whose ClientHello was read.
#[derive(Serialize)]
struct JsonHello<'a> {
    sni: Option<&'a str>,
    /// Offered protocols, separated by commas.
    alpn: Option<&'a str>,
    /// The highest version offered, or the negotiated one if TLS is terminated.
    tls_version: Option<&'static str>,
}

/// Only in lines of sessions whose client presented a certificate.
#[derive(Serialize)]
struct JsonIdentity<'a> {
    /// As RFC 4514 writes it.
    client_subject: &'a str,
    client_names: &'a [String],
}

#[derive(Serialize)]
struct JsonClosing {
    bytes_to_endpoint: u64,
    bytes_to_client: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    datagrams_to_endpoint: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    datagrams_to_client: Option<u64>,
    duration_ms: u64,
    reason: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_us: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    client_rtt_us: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    endpoint_rtt_us: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    client_retransmits: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    endpoint_retransmits: Option<u32>,
}

impl Line {
    /// Appends the line and its line feed.
    pub(crate) fn write(&self, server: Option<&str>, text: &mut Vec<u8>) {
        let json = Json {
            time: self.time,
            event: if self.closing.is_some() { "close" } else { "open" },
            id: self.id,
            protocol: match self.protocol {
                Protocol::Tcp => "tcp",
                Protocol::Udp => "udp",
            },
            listener: &self.names,
            route: &self.names.route,
            client: self.client,
            peer: self.peer,
            local: self.local,
            source: self.source,
            endpoint: self.endpoint,
            server,
            tries: self.tries,
            connect_errno: self.connect_errno,
            hello: self.hello.as_ref().map(|hello| JsonHello {
                sni: hello.name.as_deref(),
                alpn: hello.protocols.as_deref(),
                tls_version: hello.version,
            }),
            identity: self.identity.as_ref().map(|identity| JsonIdentity {
                client_subject: &identity.subject,
                client_names: &identity.alternative_names,
            }),
            closing: self.closing.as_ref().map(|closing| JsonClosing {
                bytes_to_endpoint: closing.to_endpoint,
                bytes_to_client: closing.to_client,
                datagrams_to_endpoint: closing.datagrams.map(|[to_endpoint, _]| to_endpoint),
                datagrams_to_client: closing.datagrams.map(|[_, to_client]| to_client),
                duration_ms: u64::try_from(closing.duration.as_millis()).unwrap_or(u64::MAX),
                reason: closing.reason.as_str(),
                response_us: closing.performance.response_us,
                client_rtt_us: closing.performance.rtt_us[0],
                endpoint_rtt_us: closing.performance.rtt_us[1],
                client_retransmits: closing.performance.retransmits[0],
                endpoint_retransmits: closing.performance.retransmits[1],
            }),
        };
        let start = text.len();
        match serde_json::to_writer(&mut *text, &json) {
            Ok(()) => text.push(b'\n'),
            // Only serialization can fail here. Discard the partial line.
            Err(_) => text.truncate(start),
        }
    }
}

fn milliseconds<S: Serializer>(time: &SystemTime, serializer: S) -> Result<S::Ok, S::Error> {
    let since_epoch = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let milliseconds = i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX);
    let time = jiff::Timestamp::from_millisecond(milliseconds).unwrap_or(jiff::Timestamp::MAX);
    serializer.collect_str(&format_args!("{time:.3}"))
}

fn id<S: Serializer>(id: &Option<SessionUid>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&id.unwrap_or_default())
}

fn listener<S: Serializer>(names: &&Names, serializer: S) -> Result<S::Ok, S::Error> {
    let name = &names.listener;
    serializer.collect_str(&format_args!("{}/{}/{}", name.namespace, name.gateway, name.listener))
}

#[cfg(test)]
mod tests {
    use guideway_plan::node::{BindAddress, SocketKey};
    use guideway_plan::plan::ListenerName;

    use super::*;

    #[test]
    fn close_line_has_every_field_in_order() {
        let line = Line {
            time: SystemTime::UNIX_EPOCH + Duration::from_millis(1_700_000_000_007),
            id: Some(SessionUid(0x2a)),
            protocol: Protocol::Tcp,
            names: Arc::new(Names {
                first_port: None,
                is_quic: false,
                socket: SocketKey {
                    protocol: Protocol::Tcp,
                    address: BindAddress::NodeDefault,
                    port: 5432,
                },
                listener: Arc::new(ListenerName {
                    namespace: "shop".into(),
                    gateway: "edge".into(),
                    listener: "pg".into(),
                }),
                route: "shop/postgres".into(),
            }),
            client: "[2001:db8::1]:40000".parse().expect("address"),
            peer: Some("192.0.2.9:1024".parse().expect("address")),
            local: "192.0.2.1:5432".parse().expect("address"),
            source: None,
            endpoint: Some("198.51.100.7:5432".parse().expect("address")),
            tries: 3,
            connect_errno: Some(111),
            hello: Some(TlsInfo {
                name: Some("shop.test".into()),
                protocols: None,
                version: Some("1.3"),
            }),
            identity: Some(Arc::new(ClientIdentity {
                subject: "CN=alice".into(),
                common_name: None,
                alternative_names: vec!["DNS:a.test".into()],
            })),
            closing: Some(Closing {
                to_endpoint: 0,
                to_client: Some(0),
                datagrams: None,
                duration: Duration::from_micros(12_900),
                reason: CloseReason::ConnectFailed,
                performance: Performance {
                    response_us: Some(900),
                    rtt_us: [Some(40), None],
                    retransmits: [None, Some(2)],
                },
            }),
        };
        let mut text = Vec::new();
        line.write(None, &mut text);
        let expected = concat!(
            r#"{"time":"2023-11-14T22:13:20.007Z","event":"close","id":"000000000000002a","protocol":"tcp","listener":"shop/edge/pg","route":"shop/postgres","#,
            r#""client":"[2001:db8::1]:40000","peer":"192.0.2.9:1024","local":"192.0.2.1:5432","source":null,"endpoint":"198.51.100.7:5432","#,
            r#""tries":3,"connect_errno":111,"sni":"shop.test","alpn":null,"tls_version":"1.3","client_subject":"CN=alice","client_names":["DNS:a.test"],"bytes_to_endpoint":0,"bytes_to_client":0,"duration_ms":12,"#,
            r#""reason":"connect_failed","response_us":900,"client_rtt_us":40,"endpoint_retransmits":2}"#,
            "\n"
        );
        assert_eq!(String::from_utf8_lossy(&text), expected);
    }
}
