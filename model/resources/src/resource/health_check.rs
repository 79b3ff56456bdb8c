//! `healthCheck` of a Backend and a BackendTrafficPolicy. Field names follow Envoy Gateway where possible.

mod passive;
mod preset;
mod probe;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::TimeSpan;
use super::rules::check_endpoint_address;
use super::time_span::DurationBounds;
use crate::meta::is_default;
use crate::probe::{Check, Exclusion, Passive};
use crate::settings::ProxyVersion;
use crate::validation::FieldErrors;

pub use self::passive::PassiveHealthCheck;
pub use self::probe::{
    ActiveHealthCheckType, DnsActiveHealthCheck, HealthCheckPayload, HealthCheckPayloadType, HttpActiveHealthCheck,
    TcpActiveHealthCheck, TlsActiveHealthCheck, UdpActiveHealthCheck,
};

/// The default probe interval.
const INTERVAL: Duration = Duration::from_millis(500);
/// The default number of consecutive failures.
const UNHEALTHY_THRESHOLD: u32 = 3;
/// The default number of consecutive successes.
const HEALTHY_THRESHOLD: u32 = 2;

/// Health checks of endpoints, and how unhealthy endpoints are handled.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct HealthCheck {
    /// Active health checks: every node probes every endpoint. Absent means off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub active: Option<ActiveHealthCheck>,
    /// Passive health checks (outlier detection): each node temporarily ejects an endpoint at which its own sessions fail. Absent
    /// means off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passive: Option<PassiveHealthCheck>,
    /// If fewer than this percentage of a backendRef's endpoints are healthy, new sessions go to all of them; 0 never uses an
    /// unhealthy endpoint. Default: all are used only when none is healthy.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 100))]
    pub panic_threshold: Option<u8>,
    /// What happens to TCP sessions when the cluster marks their endpoint down. UDP flows always move to another endpoint.
    #[serde(skip_serializing_if = "is_default")]
    pub sessions_on_down: SessionsOnDown,
    /// Ramps up the weight of an endpoint that recovers or is added to others; absent means full weight at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slow_start: Option<SlowStart>,
}

/// Weight ramp of an endpoint that recovers or is added to others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SlowStart {
    /// Duration of the ramp: the endpoint starts at a quarter of its weight, and gains another quarter after each third of the
    /// window.
    pub window: TimeSpan,
}

/// What happens to TCP sessions when the cluster marks their endpoint down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SessionsOnDown {
    /// They stay open until they end, because a failed probe does not mean that they have failed.
    #[default]
    Keep,
    /// They are closed, so that clients reconnect to another endpoint.
    Close,
}

/// Active health checks, run by every node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ActiveHealthCheck {
    /// Type of the probe.
    #[serde(rename = "type")]
    pub check_type: ActiveHealthCheckType,
    /// Interval between probes while the endpoint's state is stable. Default 500ms.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval: Option<TimeSpan>,
    /// Timeout of a probe. Default: the interval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<TimeSpan>,
    /// Consecutive failed probes after which a node considers the endpoint down. Default 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub unhealthy_threshold: Option<u32>,
    /// Consecutive successful probes after which it is up again. Default 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub healthy_threshold: Option<u32>,
    /// Another address or port to probe instead of the endpoint's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overrides: Option<HealthCheckOverrides>,
    /// Settings for type HTTP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpActiveHealthCheck>,
    /// Settings for type TCP; absent means that a successful connect is enough.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tcp: Option<TcpActiveHealthCheck>,
    /// Settings for type UDP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub udp: Option<UdpActiveHealthCheck>,
    /// Settings for type TLS; absent means that any certificate is accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsActiveHealthCheck>,
    /// Settings for type DNS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns: Option<DnsActiveHealthCheck>,
}

/// Another address or port to probe instead of the endpoint's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct HealthCheckOverrides {
    /// Port of every probe; default: the endpoint's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub port: Option<u16>,
    /// Address of every probe; default: the endpoint's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", ip)]
    pub ip: Option<IpAddr>,
}

impl HealthCheck {
    /// The health settings for endpoints that expect this PROXY version; `None` if nothing is checked.
    #[doc(hidden)]
    pub fn exclusion(&self, proxy: Option<ProxyVersion>) -> Option<Exclusion> {
        let passive = self.passive.as_ref().map(|_| Check::passive());
        let active = self.active.as_ref().map(|active| Check {
            // An overridden address or port is a different server, which expects no PROXY header.
            proxy: proxy.filter(|_| active.overrides.is_none()),
            ..active.settings()
        });
        Some(Exclusion {
            check: Arc::new(active.or(passive)?),
            panic_percent: self.panic_threshold,
            closes: self.sessions_on_down == SessionsOnDown::Close,
        })
    }

    /// The passive health check settings, if any.
    #[doc(hidden)]
    pub fn passive(&self) -> Option<Passive> {
        Some(self.passive.as_ref()?.settings(self.panic_threshold))
    }

    /// The slow-start window in milliseconds, if any.
    #[doc(hidden)]
    pub fn slow_start_ms(&self) -> Option<u64> {
        let window = self.slow_start.as_ref()?.window.length();
        Some(u64::try_from(window.as_millis()).unwrap_or(u64::MAX))
    }

    pub(super) fn check(&self, path: &str, errors: &mut FieldErrors) {
        if let Some(slow_start) = &self.slow_start {
            DurationBounds::SLOW_START.check(Some(&slow_start.window), &format!("{path}.slowStart.window"), errors);
        }
        if let Some(active) = &self.active {
            active.check(&format!("{path}.active"), errors);
        }
        if let Some(passive) = &self.passive {
            passive.check(&format!("{path}.passive"), errors);
        }
    }
}

impl ActiveHealthCheck {
    /// The check that nodes run.
    pub fn settings(&self) -> Check {
        let interval = self.interval.as_ref().map_or(INTERVAL, TimeSpan::length);
        let timeout = self.timeout.as_ref().map_or(interval, TimeSpan::length);
        let millis = |length: Duration| u64::try_from(length.as_millis()).unwrap_or(u64::MAX).max(1);
        let overrides = self.overrides.as_ref();
        Check {
            interval_ms: millis(interval),
            timeout_ms: millis(timeout),
            unhealthy_threshold: self.unhealthy_threshold.unwrap_or(UNHEALTHY_THRESHOLD).max(1),
            healthy_threshold: self.healthy_threshold.unwrap_or(HEALTHY_THRESHOLD).max(1),
            address: overrides.and_then(|overrides| overrides.ip).map(|ip| ip.to_canonical()),
            port: overrides.and_then(|overrides| overrides.port),
            proxy: None,
            probe: self.probe(),
        }
    }

    fn check(&self, path: &str, errors: &mut FieldErrors) {
        DurationBounds::CHECK.check(self.interval.as_ref(), &format!("{path}.interval"), errors);
        DurationBounds::CHECK.check(self.timeout.as_ref(), &format!("{path}.timeout"), errors);
        if let Some(ip) = self.overrides.as_ref().and_then(|overrides| overrides.ip) {
            check_endpoint_address(ip, &format!("{path}.overrides.ip"), errors);
        }
        self.check_probe(path, errors);
    }
}
