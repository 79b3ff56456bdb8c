//! Health check settings, in the form that nodes run.

mod effect;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::settings::ProxyVersion;

pub use self::effect::Exclusion;

/// How the health of an endpoint is found out. Two are the same check if they say the same.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Check {
    /// From one probe to the next while nothing changes, in milliseconds; at least 1.
    pub interval_ms: u64,
    /// How long one probe may take, in milliseconds; at least 1.
    pub timeout_ms: u64,
    /// Probes in a row that must fail until the endpoint counts as down; at least 1.
    pub unhealthy_threshold: u32,
    /// Probes in a row that must pass until it counts as up again; at least 1.
    pub healthy_threshold: u32,
    /// Where the probe goes, if not to the endpoint's own address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    /// To which port, if not to the endpoint's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// What comes before everything else, because the endpoint expects a PROXY header of every connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<ProxyVersion>,
    /// What is asked.
    pub probe: Probe,
}

impl Check {
    /// Of an endpoint that nobody asks anything.
    pub fn passive() -> Check {
        Check {
            interval_ms: 1,
            timeout_ms: 1,
            unhealthy_threshold: 1,
            healthy_threshold: 1,
            address: None,
            port: None,
            proxy: None,
            probe: Probe::Sessions,
        }
    }
}

/// What a probe does.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Probe {
    /// Connects by TCP, and then exchanges what the steps say; without steps a connection is enough.
    Tcp(Vec<Exchange>),
    /// Asks by HTTP/1.1.
    Http(HttpProbe),
    /// Sends a datagram and waits for one.
    Udp(Exchange),
    /// Asks a name server by UDP (RFC 1035).
    Dns(DnsProbe),
    /// Makes a TLS handshake.
    Tls(TlsProbe),
    /// Signs in to MySQL or MariaDB as someone whom the server need not know; that it says no is an answer.
    MySql,
    /// Asks nothing: only what sessions meet counts, on each node for itself (see [`Passive`]). There are no votes of it.
    Sessions,
}

impl Probe {
    /// The word in metrics and in the API.
    pub fn word(&self) -> &'static str {
        match self {
            Probe::Tcp(_) => "TCP",
            Probe::Http(_) => "HTTP",
            Probe::Udp(_) => "UDP",
            Probe::Dns(_) => "DNS",
            Probe::Tls(_) => "TLS",
            Probe::MySql => "MySQL",
            Probe::Sessions => "Passive",
        }
    }
}

/// One step of a conversation: first something is sent, then something is waited for.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Exchange {
    /// What is sent; may be empty.
    pub send: Vec<u8>,
    /// What must come then: an answer that has one of these in it. Empty asks for none.
    pub expect: Vec<Vec<u8>>,
}

/// A question to a name server. Any answer that is no failure of the server passes, also that there is no such name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DnsProbe {
    /// The name that is asked for; empty for the root.
    pub name: String,
}

/// A request by HTTP/1.1, and which answers are good.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HttpProbe {
    /// Such as `GET`.
    pub method: String,
    /// Such as `/primary`.
    pub path: String,
    /// The `Host` header; `None` for the address that is asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// Status codes that are good, ascending.
    pub statuses: Vec<u16>,
    /// What the body must have in it; empty asks for nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub body: Vec<u8>,
}

/// A TLS handshake, and whose certificate is good.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsProbe {
    /// What the ClientHello asks for, and what the certificate must be for; `None` for the address that is asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    /// Who may have signed the certificate.
    pub trust: Trust,
}

/// Who may have signed a certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Trust {
    /// Anyone: it is not looked at.
    Anyone,
    /// The authorities that the machine trusts.
    System,
    /// These, in DER.
    Authorities(Vec<Vec<u8>>),
}

/// One endpoint under one check: what verdicts are about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Watched {
    /// The endpoint.
    pub endpoint: SocketAddr,
    /// The check.
    pub check: Arc<Check>,
}

impl Watched {
    /// Where probes go.
    pub fn target(&self) -> SocketAddr {
        let ip = self.check.address.unwrap_or(self.endpoint.ip());
        SocketAddr::new(ip, self.check.port.unwrap_or(self.endpoint.port()))
    }
}

/// When a node leaves an endpoint out for what its own sessions meet there, and for how long.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Passive {
    /// Failures in a row after which it is left out; at least 1.
    pub consecutive: u32,
    /// Share of the attempts within `window` that fail, in percent, from which on it is left out; `None` for no such limit.
    pub failure_percent: Option<u8>,
    /// How long attempts are added up for `failure_percent`.
    pub window: Duration,
    /// How long the first ejection lasts. Each that follows soon lasts twice as long as the one before.
    pub ejection: Duration,
    /// How long one lasts at most.
    pub longest_ejection: Duration,
    /// Endpoints of a backendRef that may be out at once, in percent, with those that are agreed to be down.
    pub most_percent: u8,
}
