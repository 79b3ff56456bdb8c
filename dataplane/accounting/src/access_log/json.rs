//! Writes lines of the access log as JSON.
//!
//! A derived serializer would take more time than the rest of a forwarded connection's accounting: it escapes each constant name, and
//! formats addresses through `fmt`. All text still goes through `serde_json`.

use core::fmt::NumBuffer;
use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::SystemTime;

use guideway_plan::node::Protocol;
use serde::Serialize;

use super::line::{Closing, Line};
use crate::counters::Names;

/// Lines, each with its line feed.
#[derive(Debug, Default)]
pub(super) struct JsonLines {
    pub(super) text: Vec<u8>,
    /// The last line's time in milliseconds and its names, each with its text. Most lines repeat them.
    time: Option<(u128, String)>,
    names: Option<(Arc<Names>, Vec<u8>)>,
}

/// The text that precedes the value of any field but the first.
macro_rules! field {
    ($name:literal) => {
        concat!(",\"", $name, "\":")
    };
}

/// Appends fields to an object.
struct Fields<'a>(&'a mut Vec<u8>);

impl JsonLines {
    pub(super) fn push(&mut self, line: &Line, server: Option<&str>) {
        let milliseconds = (line.time.duration_since(SystemTime::UNIX_EPOCH)).map_or(0, |time| time.as_millis());
        self.time.take_if(|(last, _)| *last != milliseconds);
        self.names.take_if(|(last, _)| !Arc::ptr_eq(last, &line.names));
        let (_, time) = (self.time).get_or_insert_with(|| (milliseconds, time_text(milliseconds)));
        let (_, names) = (self.names).get_or_insert_with(|| (Arc::clone(&line.names), names_text(&line.names)));
        let mut fields = Fields(&mut self.text);
        fields.raw("{\"time\":\"").raw(time).raw("\"");
        fields.word(field!("event"), if line.closing.is_some() { "close" } else { "open" });
        let is_tcp = line.protocol == Protocol::Tcp;
        fields.word(field!("protocol"), if is_tcp { "tcp" } else { "udp" });
        fields.0.extend_from_slice(names);
        // Installed fail2ban filters expect the fields up to `client` in this order, so new ones come later.
        fields.path(line, server);
        if let Some(id) = line.id {
            fields.raw(field!("id")).quoted(id);
        }
        if let Some(closing) = &line.closing {
            fields.closing(closing);
        }
        fields.raw("}\n");
    }
}

/// RFC 3339 with milliseconds, in UTC.
fn time_text(milliseconds: u128) -> String {
    let time = jiff::Timestamp::from_millisecond(i64::try_from(milliseconds).unwrap_or(i64::MAX));
    format!("{:.3}", time.unwrap_or(jiff::Timestamp::MAX))
}

fn names_text(names: &Names) -> Vec<u8> {
    let (mut text, name) = (Vec::new(), &names.listener);
    let (mut fields, listener) = (Fields(&mut text), [&*name.namespace, &name.gateway, &name.listener]);
    fields.value(field!("listener"), &listener.join("/"));
    fields.value(field!("route"), &&*names.route);
    text
}

impl Fields<'_> {
    fn path(&mut self, line: &Line, server: Option<&str>) {
        self.address(field!("client"), Some(line.client));
        if line.peer.is_some() {
            self.address(field!("peer"), line.peer);
        }
        self.address(field!("local"), Some(line.local));
        self.address(field!("source"), line.source);
        self.address(field!("endpoint"), line.endpoint);
        if let Some(server) = server {
            self.value(field!("server"), &server);
        }
        self.number(field!("tries"), Some(line.tries));
        self.value(field!("connect_errno"), &line.connect_errno);
        if let Some(hello) = &line.hello {
            self.value(field!("sni"), &hello.name.as_deref());
            self.value(field!("alpn"), &hello.protocols.as_deref());
            self.value(field!("tls_version"), &hello.version);
        }
        if let Some(identity) = &line.identity {
            self.value(field!("client_subject"), &identity.subject);
            self.value(field!("client_names"), &identity.alternative_names);
        }
    }

    fn closing(&mut self, closing: &Closing) {
        let (datagrams, performance) = (closing.datagrams, &closing.performance);
        self.number(field!("bytes_to_endpoint"), Some(closing.to_endpoint));
        self.value(field!("bytes_to_client"), &closing.to_client);
        self.number(field!("datagrams_to_endpoint"), datagrams.map(|counts| counts[0]));
        self.number(field!("datagrams_to_client"), datagrams.map(|counts| counts[1]));
        self.number(field!("duration_ms"), u64::try_from(closing.duration.as_millis()).ok());
        self.word(field!("reason"), closing.reason.as_str());
        self.number(field!("response_us"), performance.response_us);
        self.number(field!("client_rtt_us"), performance.rtt_us[0]);
        self.number(field!("endpoint_rtt_us"), performance.rtt_us[1]);
        self.number(field!("client_retransmits"), performance.retransmits[0]);
        self.number(field!("endpoint_retransmits"), performance.retransmits[1]);
    }

    #[inline]
    fn raw(&mut self, text: &str) -> &mut Self {
        self.0.extend_from_slice(text.as_bytes());
        self
    }

    #[inline]
    fn digits(&mut self, number: u64) -> &mut Self {
        self.raw(number.format_into(&mut NumBuffer::new()))
    }

    /// For a value whose text needs no escapes.
    fn quoted(&mut self, value: impl std::fmt::Display) {
        // Writing to a vector cannot fail.
        drop(write!(self.0, "\"{value}\""));
    }

    #[inline]
    fn word(&mut self, field: &str, word: &'static str) {
        self.raw(field).raw("\"").raw(word).raw("\"");
    }

    /// Omits the field without a number.
    #[inline]
    fn number(&mut self, field: &str, number: Option<impl Into<u64>>) {
        if let Some(number) = number {
            self.raw(field).digits(number.into());
        }
    }

    #[inline]
    fn value(&mut self, field: &str, value: &impl Serialize) {
        // Text and numbers always serialize.
        drop(serde_json::to_writer(&mut *self.raw(field).0, value));
    }

    #[inline]
    fn address(&mut self, field: &str, address: Option<SocketAddr>) {
        self.raw(field);
        match address {
            None => _ = self.raw("null"),
            Some(SocketAddr::V6(address)) => self.quoted(address),
            Some(SocketAddr::V4(address)) => {
                for (before, octet) in ["\"", ".", ".", "."].into_iter().zip(address.ip().octets()) {
                    self.raw(before).digits(octet.into());
                }
                self.raw(":").digits(address.port().into()).raw("\"");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use guideway_plan::node::{BindAddress, SocketKey};
    use guideway_plan::plan::ListenerName;
    use guideway_plan::session::{Performance, SessionUid};
    use guideway_plan::values::ClientIdentity;

    use super::*;
    use crate::access_log::line::TlsInfo;
    use crate::close_reason::CloseReason;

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
        let mut lines = JsonLines::default();
        lines.push(&line, None);
        let expected = concat!(
            r#"{"time":"2023-11-14T22:13:20.007Z","event":"close","protocol":"tcp","listener":"shop/edge/pg","route":"shop/postgres","#,
            r#""client":"[2001:db8::1]:40000","peer":"192.0.2.9:1024","local":"192.0.2.1:5432","source":null,"endpoint":"198.51.100.7:5432","#,
            r#""tries":3,"connect_errno":111,"sni":"shop.test","alpn":null,"tls_version":"1.3","client_subject":"CN=alice","client_names":["DNS:a.test"],"id":"000000000000002a","bytes_to_endpoint":0,"bytes_to_client":0,"duration_ms":12,"#,
            r#""reason":"connect_failed","response_us":900,"client_rtt_us":40,"endpoint_retransmits":2}"#,
            "\n"
        );
        assert_eq!(String::from_utf8_lossy(&lines.text), expected);
    }

    #[test]
    fn each_line_has_its_own_time_and_names_and_text_stays_text() {
        let mut lines = JsonLines::default();
        for (milliseconds, route) in [(0, "shop/a"), (0, "shop/b"), (1, "shop/b")] {
            let mut line = crate::access_log::tests::line(route);
            line.time += Duration::from_millis(milliseconds);
            lines.push(&line, Some("\"\n"));
        }
        let parse = |line: &str| serde_json::from_str::<serde_json::Value>(line).expect("JSON");
        let text = String::from_utf8(lines.text).expect("UTF-8");
        let parsed = text.lines().map(parse);
        let fields = Vec::from_iter(parsed.map(|line| ["time", "route", "server"].map(|name| line[name].clone())));
        let (first, second) = ("1970-01-01T00:00:00.000Z", "1970-01-01T00:00:00.001Z");
        assert_eq!(
            fields,
            [
                [first, "shop/a", "\"\n"],
                [first, "shop/b", "\"\n"],
                [second, "shop/b", "\"\n"]
            ]
        );
    }
}
