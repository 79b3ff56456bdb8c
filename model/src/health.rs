//! Health of endpoints: what is checked, what a node finds, and what the cluster has agreed on.
//!
//! A check is named by what it says, so that equal checks of one endpoint are one, whichever routes ask for them. Each node
//! carries out every check, keeps an [`Opinion`] of its own, and reports it as a vote; [`State::apply`](crate::State::apply)
//! turns votes into a verdict (see [`crate::state`]).

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::meta::UnixMillis;
use crate::node::{Incarnation, NodeId};
use crate::plan::ProxyVersion;

mod effect;
mod passive;

pub(crate) use self::effect::Exclusion;
pub use self::passive::{Ejection, EjectionCause, Passive};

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

/// What one node found out by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Opinion {
    /// Whether the endpoint answers this node as it should.
    pub up: bool,
    /// Why so, for people; of a longer one the first [`Opinion::REASON_BYTES`] are kept.
    pub reason: String,
}

/// An opinion that a node has reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Vote {
    /// The start of the node that reported it.
    pub incarnation: Incarnation,
    /// What it found.
    pub opinion: Opinion,
    /// When it was reported.
    pub since: UnixMillis,
}

/// What the last probe of an endpoint came to on one node; never replicated, asked for when someone looks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LastProbe {
    /// Whether it passed.
    pub passed: bool,
    /// Why not, or why it could not be sent.
    pub reason: String,
    /// How long it took, in microseconds.
    pub took_us: u64,
    /// How long it has been over, in milliseconds.
    pub age_ms: u64,
}

/// What one node has met at an endpoint lately; never replicated, asked for when someone looks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Met {
    /// What its last probe came to; `None` before the first is over, and where nothing is asked.
    pub probe: Option<LastProbe>,
    /// Pools whose sessions it lets pass by, for what those before met there.
    pub ejections: Vec<Ejection>,
}

/// What the cluster has agreed on about one endpoint under one check, as far as there is something to say. Without a
/// record the endpoint is up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Whether the endpoint is down.
    pub down: bool,
    /// When that became so; 0 if it was never otherwise.
    pub since: UnixMillis,
    /// Why, in the words of a node that said so.
    pub reason: String,
    /// How often in a row the endpoint went down soon after it had come up.
    pub relapses: u32,
    /// When it comes up, if it is only for its relapses that it has not yet.
    pub rises: Option<UnixMillis>,
    /// What live nodes have reported; who has reported nothing has no objection.
    pub votes: imbl::OrdMap<NodeId, Vote>,
}

impl Opinion {
    /// Bytes of a reason that are kept.
    pub const REASON_BYTES: usize = 160;

    /// The same with a reason that is kept whole.
    pub fn bounded(mut self) -> Opinion {
        shorten(&mut self.reason, Opinion::REASON_BYTES);
        self
    }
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

/// Keeps the characters of a text that are within its first `bytes`.
pub(crate) fn shorten(text: &mut String, bytes: usize) {
    let mut end = bytes.min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.truncate(end);
}

impl Watched {
    /// Where probes go.
    pub fn target(&self) -> SocketAddr {
        let ip = self.check.address.unwrap_or(self.endpoint.ip());
        SocketAddr::new(ip, self.check.port.unwrap_or(self.endpoint.port()))
    }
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
