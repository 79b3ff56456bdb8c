//! The question that the model and the plan both answer: what does a client get at an address, a port and a name?

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// The names that clients ask for. The empty one stands for a client that sends none.
pub(super) const NAMES: [&str; 6] = [
    "",
    "shop.p256.example.com",
    "wiki.p256.example.com",
    "other.p256.example.com",
    "shop.p384.example.com",
    "other.test",
];

/// The domains of the two certificates. Each covers the names directly below it.
pub(super) const DOMAINS: [&str; 2] = ["p256.example.com", "p384.example.com"];

const CLIENT_ADDRESSES: [&str; 5] = [
    "198.51.100.7",
    "198.51.100.66",
    "203.0.113.9",
    "100.64.0.1",
    "2001:db8:c::1",
];

/// The destinations that have a listener.
pub(super) type Reach = BTreeMap<Destination, Outcome>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ServiceName {
    pub(super) namespace: String,
    pub(super) name: String,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Client {
    pub(super) address: IpAddr,
    pub(super) has_certificate: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Destination {
    /// `None` for the nodes' own addresses.
    pub(super) address: Option<IpAddr>,
    pub(super) is_udp: bool,
    pub(super) port: u16,
    pub(super) name: &'static str,
}

/// The outcome for the clients of one destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) service: ServiceName,
    pub(super) refused: BTreeSet<Client>,
    /// The servers or the redirect for the other clients.
    pub(super) target: Target,
    /// The domain of the certificate, if TLS is terminated.
    pub(super) certificate: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Nothing,
    Redirect,
    Servers(Servers),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Servers {
    pub(super) active: BTreeSet<SocketAddr>,
    pub(super) standby: BTreeSet<SocketAddr>,
    pub(super) get_proxy_header: bool,
    pub(super) idle_timeout: Option<Duration>,
}

pub(super) fn clients() -> impl Iterator<Item = Client> {
    CLIENT_ADDRESSES.into_iter().flat_map(|address| {
        let address = address.parse().expect("an address");
        [false, true].map(|has_certificate| Client {
            address,
            has_certificate,
        })
    })
}

impl ServiceName {
    pub(super) fn new(namespace: &str, name: &str) -> ServiceName {
        ServiceName {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }
}

impl Outcome {
    pub(super) fn serves(&self, client: Client) -> bool {
        self.target != Target::Nothing && !self.refused.contains(&client)
    }

    /// Whether a client that asks for this name accepts the certificate, if there is one.
    pub(super) fn is_trusted_for(&self, name: &str) -> bool {
        self.certificate.as_ref().is_none_or(|domain| name.ends_with(domain))
    }
}

impl fmt::Display for ServiceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

impl fmt::Debug for ServiceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let certificate = if self.has_certificate { "+cert" } else { "" };
        write!(f, "{}{certificate}", self.address)
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = if self.is_udp { "UDP" } else { "TCP" };
        match self.address {
            Some(address) => write!(f, "{protocol} {}", SocketAddr::new(address, self.port))?,
            None => write!(f, "{protocol} *:{}", self.port)?,
        }
        write!(f, " {:?}", self.name)
    }
}
