//! Endpoint health: check definitions, each node's local status, and the cluster's status.
//!
//! Checks are identified by value, so routes with identical checks of an endpoint share one. Each node runs every check
//! and reports its local status ([`LocalHealth`]) as a vote. `State::apply` derives the cluster's status (`Verdict`) from
//! the votes.

mod passive;

use serde::{Deserialize, Serialize};

pub use self::passive::{Ejection, EjectionCause};
pub use guideway_resources::probe::{
    AgentProbe, Check, CheckOptions, CheckTarget, Data, DatabaseProbe, DatabaseRole, DnsProbe, Engine, Exchange,
    Expectation, GrpcProbe, HttpProbe, Passive, Pattern, Probe, SecretKey, SecretScope, Step, TlsProbe, Trust,
};

/// One node's local health status of a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LocalHealth {
    /// Whether the endpoint passes this node's probes.
    pub up: bool,
    /// Human-readable reason, truncated to `LocalHealth::REASON_BYTES`.
    pub reason: String,
    /// The percentage of its weight that the endpoint's agent asks for; 0 drains it. `None` if no agent has said so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weight_percent: Option<u16>,
    /// Whether the endpoint is down because the node's probes get no answer, which may be the fault of the node's own network.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unreachable: bool,
    /// The server's answer while it is full, truncated like `reason`. It has no part in the cluster's status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full: Option<String>,
    /// Whether the node has no status yet, because the server has been full since its first probe. `up` is then no vote.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undecided: bool,
}

/// The result of a node's last probe of an endpoint. Fetched on demand, never replicated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LastProbe {
    /// Whether it passed. A server that is full passes unless it is down on the node.
    pub passed: bool,
    /// Why the probe failed or could not be sent, or the answer of a server that is full.
    pub reason: String,
    /// How long it took, in microseconds.
    pub took_us: u64,
    /// Time since the probe finished, in milliseconds.
    pub age_ms: u64,
}

/// A node's recent observations of an endpoint. Fetched on demand, never replicated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Met {
    /// The last probe result; `None` before the first, or without an active check.
    pub probe: Option<LastProbe>,
    /// The endpoint's current passive ejections on this node, per pool.
    pub ejections: Vec<Ejection>,
}

impl LocalHealth {
    /// Maximum length of a reason in bytes.
    pub(crate) const REASON_BYTES: usize = 160;

    /// A status without a weight.
    pub fn new(up: bool, reason: String) -> LocalHealth {
        LocalHealth {
            up,
            reason,
            weight_percent: None,
            unreachable: false,
            full: None,
            undecided: false,
        }
    }

    /// The status of a node that neither objects to the endpoint nor votes for it.
    pub fn undecided() -> LocalHealth {
        LocalHealth {
            undecided: true,
            ..LocalHealth::new(true, String::new())
        }
    }

    /// Truncates the texts to the maximum length.
    pub fn bounded(mut self) -> LocalHealth {
        shorten(&mut self.reason, LocalHealth::REASON_BYTES);
        if let Some(answer) = &mut self.full {
            shorten(answer, LocalHealth::REASON_BYTES);
        }
        self
    }
}

/// Truncates text to at most `bytes`, at a character boundary.
pub fn shorten(text: &mut String, bytes: usize) {
    let mut end = bytes.min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.truncate(end);
}
