//! `healthCheck.passive`. Field names follow Envoy Gateway where possible.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::meta::is_default;
use crate::probe::Passive;
use crate::resource::GatewayDuration;
use crate::resource::time_span::DurationBounds;
use crate::validation::FieldErrors;

/// The default number of consecutive failures.
const CONSECUTIVE: u32 = 5;
/// The default measurement window.
const INTERVAL: Duration = Duration::from_secs(3);
/// The default base ejection time.
const EJECTION_TIME: Duration = Duration::from_secs(30);
/// The default maximum ejection time.
const MAX_EJECTION_TIME: Duration = Duration::from_secs(300);
/// The default maximum percentage of ejected endpoints.
const MAX_EJECTION_PERCENT: u8 = 50;

/// Passive health checks (outlier detection): a node ejects an endpoint that refuses connections, times out, resets before its
/// first byte, or whose UDP port is unreachable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PassiveHealthCheck {
    /// Consecutive failures after which the endpoint is ejected. Default 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 10000))]
    pub consecutive_local_origin_failures: Option<u32>,
    /// Percentage of failed attempts within an interval at which the endpoint is ejected; needs at least 20 attempts. Default:
    /// off.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub failure_percentage_threshold: Option<u8>,
    /// Interval over which attempts are counted for `failurePercentageThreshold`. Default 3s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval: Option<GatewayDuration>,
    /// Duration of the first ejection; it doubles with each ejection that follows soon after. Default 30s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base_ejection_time: Option<GatewayDuration>,
    /// Maximum duration of an ejection. Default 300s, or `baseEjectionTime` if that is longer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_ejection_time: Option<GatewayDuration>,
    /// Maximum percentage of a backendRef's endpoints that may be ejected at once, counting those that the cluster has marked
    /// down. Ejection also never leaves fewer than `panicThreshold`. Default 50.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 100))]
    pub max_ejection_percent: Option<u8>,
    /// Counts only failed connects, as nginx does, and not connections that the endpoint accepts and then resets. Default false.
    #[serde(skip_serializing_if = "is_default")]
    pub ignore_resets: bool,
}

impl PassiveHealthCheck {
    /// Converts to the data plane's settings.
    pub fn settings(&self, panic_threshold: Option<u8>) -> Passive {
        let length = |span: &Option<GatewayDuration>| span.as_ref().map(GatewayDuration::length);
        let ejection = length(&self.base_ejection_time).unwrap_or(EJECTION_TIME);
        let longest = length(&self.max_ejection_time).unwrap_or(MAX_EJECTION_TIME);
        let limit = self.max_ejection_percent.unwrap_or(MAX_EJECTION_PERCENT);
        Passive {
            consecutive: self.consecutive_local_origin_failures.unwrap_or(CONSECUTIVE).max(1),
            failure_percent: self.failure_percentage_threshold,
            window: length(&self.interval).unwrap_or(INTERVAL),
            ejection,
            longest_ejection: longest.max(ejection),
            most_percent: limit.min(100u8.saturating_sub(panic_threshold.unwrap_or(0))),
            ignores_resets: self.ignore_resets,
            is_implicit: false,
        }
    }

    pub(super) fn check(&self, path: &str, errors: &mut FieldErrors) {
        for (field, span) in [
            ("interval", &self.interval),
            ("baseEjectionTime", &self.base_ejection_time),
            ("maxEjectionTime", &self.max_ejection_time),
        ] {
            DurationBounds::CHECK.check(span.as_ref(), &format!("{path}.{field}"), errors);
        }
        if let (Some(base), Some(longest)) = (&self.base_ejection_time, &self.max_ejection_time)
            && longest.length() < base.length()
        {
            errors.invalid_text(
                format!("{path}.maxEjectionTime"),
                &longest.to_string(),
                "must not be shorter than baseEjectionTime",
            );
        }
    }
}
