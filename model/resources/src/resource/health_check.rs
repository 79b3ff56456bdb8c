//! `healthCheck` of a Backend and a BackendTrafficPolicy. Field names follow Envoy Gateway where possible.

mod agent;
mod defaults;
mod endpoint;
mod http;
mod passive;
mod preset;
mod probe;
mod step;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::GatewayDuration;
use super::rules::check_endpoint_address;
use super::time_span::DurationBounds;
use crate::meta::is_default;
use crate::probe::{Check, CheckOptions, DatabaseRole, Exclusion, Passive, Probe};
use crate::settings::ProxyVersion;
use crate::validation::FieldErrors;

pub use self::agent::AgentHealthCheck;
pub use self::defaults::CheckContext;
pub use self::endpoint::EndpointHealthCheck;
pub use self::http::{HealthCheckHeader, HttpActiveHealthCheck, HttpStatusRange};
pub use self::passive::PassiveHealthCheck;
pub use self::probe::{
    ActiveHealthCheckType, DnsActiveHealthCheck, GrpcActiveHealthCheck, HealthCheckCertificate, HealthCheckPayload,
    HealthCheckPayloadType, HealthCheckSecret, TcpActiveHealthCheck, TlsActiveHealthCheck, UdpActiveHealthCheck,
};
pub use self::step::{HealthCheckConnect, HealthCheckData, HealthCheckMatch, HealthCheckStep, SecretKeyReference};

/// The default interval of a probe that the server process never sees.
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
    /// HAProxy's agent check: every node polls an agent for each endpoint's state and weight. Absent means off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent: Option<AgentHealthCheck>,
    /// If fewer than this percentage of a backendRef's endpoints are healthy, new sessions go to all of them. Default 0: an
    /// unhealthy endpoint is never used.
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
    pub window: GatewayDuration,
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
    /// Interval between probes while the endpoint's state is stable. Default 2s, or 500ms for a TCP probe that only connects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval: Option<GatewayDuration>,
    /// Interval between probes while the endpoint's state is unknown or changing. Default: a fifth of the interval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_interval: Option<GatewayDuration>,
    /// Interval between probes while the endpoint is down. Default: the interval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unhealthy_interval: Option<GatewayDuration>,
    /// The state of a new endpoint until a majority of nodes has probed it.
    #[serde(skip_serializing_if = "is_default")]
    pub initial_state: InitialHealthState,
    /// The PROXY header that probes send. Default: that of sessions, and none if the probe has another address or port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_protocol: Option<HealthCheckProxyProtocol>,
    /// Timeout of a probe. Default: 2s, or the interval if that is longer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<GatewayDuration>,
    /// Timeout for a probe's TCP connect. If set, `timeout` starts once the probe is connected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connect_timeout: Option<GatewayDuration>,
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
    /// The login of type PostgreSQL, MySQL, Galera or Redis. Default: the user `guideway` without a password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_ref: Option<HealthCheckSecret>,
    /// The servers that pass type PostgreSQL, MySQL or Redis. Default: Primary for a single writer that no quorum elects, and otherwise Any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<DatabaseRole>,
    /// Settings for type HTTP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpActiveHealthCheck>,
    /// Settings for type TCP; absent means that a successful connect is enough.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tcp: Option<TcpActiveHealthCheck>,
    /// Settings for type UDP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub udp: Option<UdpActiveHealthCheck>,
    /// Settings for type TLS. With another type that uses TCP, runs the probe over TLS. Without a CA, any certificate is accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsActiveHealthCheck>,
    /// Settings for type DNS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns: Option<DnsActiveHealthCheck>,
    /// Settings for type GRPC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grpc: Option<GrpcActiveHealthCheck>,
}

/// The state of a new endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum InitialHealthState {
    /// It gets sessions at once.
    #[default]
    Up,
    /// It gets sessions once it has passed a probe on a majority of nodes.
    Down,
}

/// The PROXY header of probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum HealthCheckProxyProtocol {
    /// No header.
    None,
    /// Version 1, a line of text.
    V1,
    /// Version 2, binary.
    V2,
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
    /// The health settings of a backendRef; `None` if nothing is checked.
    pub fn exclusion(&self, cx: &CheckContext) -> Option<Exclusion> {
        let check = Arc::new(self.check_for(&EndpointHealthCheck::default(), cx)?);
        Some(Exclusion {
            panic_percent: self.panic_threshold.or_else(|| cx.panic_threshold(&check)),
            check,
            by_endpoint: BTreeMap::new(),
            closes: self.sessions_on_down == SessionsOnDown::Close,
        })
    }

    /// The check of an endpoint with these settings of its own; `None` if no endpoint is checked.
    pub fn check_for(&self, endpoint: &EndpointHealthCheck, cx: &CheckContext) -> Option<Check> {
        let agent = self
            .agent
            .as_ref()
            .map(|agent| Box::new(agent.probe(endpoint.agent_port)));
        let mut check = match (self.active.as_ref().filter(|_| !endpoint.disabled), &agent) {
            (Some(active), _) => cx.check(&endpoint.apply_to(active)),
            (None, Some(agent)) => Check {
                interval_ms: agent.interval_ms,
                timeout_ms: agent.interval_ms,
                probe: Probe::Agent,
                ..Check::passive()
            },
            (None, None) if self.active.is_some() || self.passive.is_some() => Check::passive(),
            (None, None) => return None,
        };
        check.options.agent = agent;
        if check.options.client_certificate.is_some()
            || check.login_secret().is_some()
            || !check.secret_keys().is_empty()
        {
            check.options.secrets = Some(Box::new(cx.secrets.clone()));
        }
        Some(check)
    }

    /// The passive health check settings, if any.
    pub fn passive(&self) -> Option<Passive> {
        Some(self.passive.as_ref()?.settings(self.panic_threshold))
    }

    /// The slow-start window in milliseconds, if any.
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
        if let Some(agent) = &self.agent {
            agent.check(&format!("{path}.agent"), errors);
        }
        if let Some(passive) = &self.passive {
            passive.check(&format!("{path}.passive"), errors);
        }
    }
}

impl ActiveHealthCheck {
    /// The check that nodes run, before a [`CheckContext`] adds its defaults.
    pub fn settings(&self) -> Check {
        let interval = self.interval.as_ref().map_or(INTERVAL, GatewayDuration::length);
        let timeout = self.timeout.as_ref().map_or(interval, GatewayDuration::length);
        let optional = |span: &Option<GatewayDuration>| span.as_ref().map(|span| millis(span.length()));
        let tls = self.tls.as_ref();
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
            options: CheckOptions {
                retry_interval_ms: optional(&self.retry_interval),
                unhealthy_interval_ms: optional(&self.unhealthy_interval),
                unreachable_interval_ms: None,
                connect_timeout_ms: optional(&self.connect_timeout),
                starts_down: self.initial_state == InitialHealthState::Down,
                tls: tls
                    .filter(|_| self.check_type != ActiveHealthCheckType::TLS)
                    .map(|tls| Box::new(tls.clone().probe())),
                client_certificate: tls.and_then(|tls| Some(tls.client_certificate_ref.as_ref()?.name.clone())),
                secrets: None,
                agent: None,
            },
        }
    }

    /// The check of endpoints whose sessions start with this PROXY header.
    fn settings_behind(&self, sessions: Option<ProxyVersion>) -> Check {
        let proxy = match self.proxy_protocol {
            // An overridden address or port is a different server, which expects no PROXY header.
            None => sessions.filter(|_| self.overrides.is_none()),
            Some(HealthCheckProxyProtocol::None) => None,
            Some(HealthCheckProxyProtocol::V1) => Some(ProxyVersion::V1),
            Some(HealthCheckProxyProtocol::V2) => Some(ProxyVersion::V2),
        };
        Check {
            proxy,
            ..self.settings()
        }
    }

    fn check(&self, path: &str, errors: &mut FieldErrors) {
        DurationBounds::CHECK.check(self.interval.as_ref(), &format!("{path}.interval"), errors);
        DurationBounds::CHECK.check(self.timeout.as_ref(), &format!("{path}.timeout"), errors);
        for (field, span) in [
            ("connectTimeout", &self.connect_timeout),
            ("retryInterval", &self.retry_interval),
            ("unhealthyInterval", &self.unhealthy_interval),
        ] {
            DurationBounds::CHECK.check(span.as_ref(), &format!("{path}.{field}"), errors);
        }
        let is_datagram = matches!(
            self.check_type,
            ActiveHealthCheckType::UDP
                | ActiveHealthCheckType::DNS
                | ActiveHealthCheckType::NTP
                | ActiveHealthCheckType::QUIC
        );
        if is_datagram && self.connect_timeout.is_some() {
            let rule = match self.check_type {
                ActiveHealthCheckType::NTP => "must not be set with type NTP, which has no TCP connect; use timeout",
                _ => "must not be set with type UDP, DNS or QUIC, which have no TCP connect; use timeout",
            };
            errors.forbidden(format!("{path}.connectTimeout"), rule);
        }
        if let Some(ip) = self.overrides.as_ref().and_then(|overrides| overrides.ip) {
            check_endpoint_address(ip, &format!("{path}.overrides.ip"), errors);
        }
        self.check_probe(path, errors);
    }
}

/// A duration in milliseconds; at least 1.
fn millis(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX).max(1)
}
