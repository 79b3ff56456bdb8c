//! TCP keepalive, as both traffic policies set it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::GatewayDuration;
use super::time_span::DurationBounds;
use crate::settings::Keepalive;
use crate::validation::FieldErrors;

/// TCP keepalive; an empty object enables it with the kernel's defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpKeepalive {
    /// Unanswered probes after which the connection is dropped. Default: the kernel's, 9.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 127))]
    pub probes: Option<u32>,
    /// Idle time before the first probe, in whole seconds. Default: the kernel's, 2h.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_time: Option<GatewayDuration>,
    /// Time between probes, in whole seconds. Default: the kernel's, 75s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval: Option<GatewayDuration>,
}

impl TcpKeepalive {
    /// Converts to the data plane's settings.
    pub fn settings(&self) -> Keepalive {
        Keepalive {
            idle: self.idle_time.as_ref().map(GatewayDuration::length),
            interval: self.interval.as_ref().map(GatewayDuration::length),
            probes: self.probes,
        }
    }

    pub(super) fn check(&self, path: &str, errors: &mut FieldErrors) {
        for (field, span) in [("idleTime", &self.idle_time), ("interval", &self.interval)] {
            DurationBounds::KEEPALIVE.check(span.as_ref(), &format!("{path}.{field}"), errors);
        }
    }
}
