//! `healthCheck.agent`: HAProxy's agent check.

use std::net::IpAddr;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::millis;
use crate::probe::AgentProbe;
use crate::resource::GatewayDuration;
use crate::resource::rules::check_endpoint_address;
use crate::resource::time_span::DurationBounds;
use crate::validation::FieldErrors;

/// The default interval, as in HAProxy.
const INTERVAL: Duration = Duration::from_secs(2);

/// An agent is a TCP server that answers with one line of words: `up`, `down`, `ready`, `drain`, `maint` or a percentage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AgentHealthCheck {
    /// Port of the agent.
    #[schemars(range(min = 1))]
    pub port: u16,
    /// Address of the agent. Default: the endpoint's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", ip)]
    pub ip: Option<IpAddr>,
    /// Interval between polls, and the timeout of each. Default 2s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval: Option<GatewayDuration>,
    /// Text to send after connecting. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub send: Option<String>,
}

impl AgentHealthCheck {
    /// The poll that nodes run for an endpoint, which may have an agent port of its own.
    pub(super) fn probe(&self, port: Option<u16>) -> AgentProbe {
        AgentProbe {
            address: self.ip.map(|ip| ip.to_canonical()),
            port: port.unwrap_or(self.port),
            interval_ms: millis(self.interval.as_ref().map_or(INTERVAL, GatewayDuration::length)),
            send: self.send.clone().unwrap_or_default().into_bytes(),
        }
    }

    pub(super) fn check(&self, path: &str, errors: &mut FieldErrors) {
        DurationBounds::CHECK.check(self.interval.as_ref(), &format!("{path}.interval"), errors);
        if let Some(ip) = self.ip {
            check_endpoint_address(ip, &format!("{path}.ip"), errors);
        }
    }
}
