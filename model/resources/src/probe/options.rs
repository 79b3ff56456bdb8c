//! Further settings of a check. They are omitted while they have their defaults, as the stored logs of earlier levels require.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::TlsProbe;
use crate::meta::is_default;

/// Optional settings of a [`Check`](super::Check).
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CheckOptions {
    /// Probe interval while the status is in transition, in milliseconds; defaults to a fifth of the interval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_interval_ms: Option<u64>,
    /// Probe interval while the endpoint is down, in milliseconds; defaults to the interval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unhealthy_interval_ms: Option<u64>,
    /// Replaces the interval while the server does not answer at all, since probes then cost it nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreachable_interval_ms: Option<u64>,
    /// Timeout of the TCP connect, in milliseconds. If set, the probe's timeout starts after it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connect_timeout_ms: Option<u64>,
    /// Whether a new endpoint is down until a majority of nodes finds it up.
    #[serde(skip_serializing_if = "is_default")]
    pub starts_down: bool,
    /// Runs the probe over TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<Box<TlsProbe>>,
    /// The name of the Secret with the client certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_certificate: Option<String>,
    /// Where the check's Secrets are; `None` if it uses none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secrets: Option<Box<SecretScope>>,
    /// The agent check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent: Option<Box<AgentProbe>>,
}

/// The Secrets that a check may read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SecretScope {
    /// The namespace of the object that has the check.
    pub namespace: String,
    /// The KubernetesSource of that object; `None` for a local one.
    pub source: Option<String>,
}

/// HAProxy's agent check: a TCP server that answers with one line of state and weight.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AgentProbe {
    /// Overrides the endpoint's address.
    pub address: Option<IpAddr>,
    /// The agent's port.
    pub port: u16,
    /// Time between polls, and the timeout of each, in milliseconds.
    pub interval_ms: u64,
    /// Sent after connecting; may be empty.
    pub send: Vec<u8>,
}
