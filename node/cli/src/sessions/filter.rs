//! Session filter flags, and their API query parameters.

use std::net::{IpAddr, SocketAddr};

use clap::{Args, ValueEnum};
use guideway_system::text::percent::encoded;

/// Filters, all of which must match.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Filters")]
pub(super) struct Filter {
    /// Namespace
    #[arg(short, long, value_name = "NAME")]
    pub(super) namespace: Option<String>,
    /// Name of the node that handles the session
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// TCP sessions or UDP flows
    #[arg(long, value_enum)]
    protocol: Option<Protocol>,
    /// Gateway that accepted the session
    #[arg(long, value_name = "NAME")]
    gateway: Option<String>,
    /// Listener that accepted the session
    #[arg(long, value_name = "NAME")]
    listener: Option<String>,
    /// Route of the session
    #[arg(long, value_name = "NAMESPACE/NAME")]
    route: Option<String>,
    /// Port that the client dialled
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// What the endpoint sees as its client, and writes to its log: IP:port, :port, IP address or CIDR
    #[arg(long, value_name = "SOURCE")]
    source: Option<String>,
    /// Whether the session would survive the loss of its node
    #[arg(long, value_name = "ANSWER", value_parser = ["yes", "no"])]
    survives: Option<String>,
    /// Client IP:port, :port, IP address, or CIDR such as 10.0.0.0/8
    #[arg(long, value_name = "CLIENT")]
    client: Option<String>,
    /// Endpoint of the session as ADDRESS:PORT, or the name of its server
    #[arg(long, value_name = "ENDPOINT")]
    endpoint: Option<String>,
    /// Minimum age, such as 5m
    #[arg(long, value_name = "DURATION")]
    min_age: Option<String>,
    /// Maximum age
    #[arg(long, value_name = "DURATION")]
    max_age: Option<String>,
    /// Minimum idle time
    #[arg(long, value_name = "DURATION")]
    min_idle: Option<String>,
    /// Maximum idle time
    #[arg(long, value_name = "DURATION")]
    max_idle: Option<String>,
    /// Minimum bytes transferred, both directions combined
    #[arg(long, value_name = "BYTES")]
    min_bytes: Option<u64>,
    /// Field selector, such as status.state=Established or spec.sni!=a.example; repeatable
    #[arg(long, value_name = "FIELD=VALUE")]
    filter: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Protocol {
    Tcp,
    Udp,
}

impl Filter {
    /// Whether the filter matches every session.
    pub(super) fn is_empty(&self) -> bool {
        self.parameters().is_empty() && self.namespace.is_none()
    }

    /// The request path for `collection`, with the filter and further parameters.
    pub(super) fn query(&self, collection: &str, more: &[(&str, &str)]) -> String {
        let own = self.parameters();
        let own = own.iter().map(|(name, value)| (*name, value.as_str()));
        path(collection, own.chain(more.iter().copied()))
    }

    fn parameters(&self) -> Vec<(&'static str, String)> {
        let client = self.client.as_deref().map(client);
        let fields = [
            ("spec.node", self.node.clone()),
            (
                "spec.protocol",
                self.protocol.map(|protocol| protocol.name().to_owned()),
            ),
            ("spec.listener.gateway", self.gateway.clone()),
            ("spec.listener.name", self.listener.clone()),
            ("spec.route", self.route.clone()),
            ("spec.endpoint", self.endpoint.clone()),
            ("spec.port", self.port.map(|port| port.to_string())),
            ("status.sourceAddress", self.source.clone()),
            (
                "status.survival.survives",
                self.survives.as_ref().map(|answer| (answer == "yes").to_string()),
            ),
            ("spec.client", client.as_ref().and_then(|client| client.exact.clone())),
        ];
        let fields = fields
            .into_iter()
            .filter_map(|(field, value)| Some(format!("{field}={}", value?)));
        let selector: Vec<String> = fields.chain(self.filter.iter().cloned()).collect();
        let parameters = [
            (
                "fieldSelector",
                Some(selector.join(",")).filter(|selector| !selector.is_empty()),
            ),
            ("clientCIDR", client.and_then(|client| client.network)),
            ("minAge", self.min_age.clone()),
            ("maxAge", self.max_age.clone()),
            ("minIdle", self.min_idle.clone()),
            ("maxIdle", self.max_idle.clone()),
            ("minBytes", self.min_bytes.map(|bytes| bytes.to_string())),
        ];
        let given = parameters.into_iter();
        given.filter_map(|(name, value)| Some((name, value?))).collect()
    }
}

impl Protocol {
    fn name(self) -> &'static str {
        match self {
            Protocol::Tcp => "TCP",
            Protocol::Udp => "UDP",
        }
    }
}

struct Client {
    exact: Option<String>,
    network: Option<String>,
}

/// `IP:PORT` becomes a field selector. Anything else is sent as a CIDR, which the API validates.
fn client(text: &str) -> Client {
    if text.parse::<SocketAddr>().is_ok() {
        return Client {
            exact: Some(text.to_owned()),
            network: None,
        };
    }
    let network = match text.parse::<IpAddr>() {
        Ok(IpAddr::V4(address)) => format!("{address}/32"),
        Ok(IpAddr::V6(address)) => format!("{address}/128"),
        Err(_) => text.to_owned(),
    };
    Client {
        exact: None,
        network: Some(network),
    }
}

/// A path with a query.
pub(crate) fn path<'a>(collection: &str, parameters: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut path = collection.to_owned();
    for (index, (name, value)) in parameters.enumerate() {
        path.push(if index == 0 { '?' } else { '&' });
        path.push_str(name);
        path.push('=');
        path.push_str(&encoded(value));
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_become_one_query() {
        let filter = Filter {
            node: Some("node-1".to_owned()),
            protocol: Some(Protocol::Udp),
            min_idle: Some("5m".to_owned()),
            filter: vec!["spec.sni!=a.example".to_owned()],
            ..Filter::default()
        };
        assert_eq!(
            filter.query("/sessions", &[("limit", "10")]),
            "/sessions?fieldSelector=spec.node%3Dnode-1%2Cspec.protocol%3DUDP%2Cspec.sni%21%3Da.example&minIdle=5m&limit=10"
        );
        assert_eq!(Filter::default().query("/sessions", &[]), "/sessions");
        assert!(Filter::default().is_empty() && !filter.is_empty());
    }

    #[test]
    fn client_accepts_socket_ip_or_cidr() {
        for (given, expected) in [
            ("10.0.0.1:5000", "/s?fieldSelector=spec.client%3D10.0.0.1%3A5000"),
            ("10.0.0.1", "/s?clientCIDR=10.0.0.1%2F32"),
            ("fd00::1", "/s?clientCIDR=fd00%3A%3A1%2F128"),
            ("10.0.0.0/8", "/s?clientCIDR=10.0.0.0%2F8"),
        ] {
            let filter = Filter {
                client: Some(given.to_owned()),
                ..Filter::default()
            };
            assert_eq!(filter.query("/s", &[]), expected);
        }
    }
}
