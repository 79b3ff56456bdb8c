//! guideway.dev/v1alpha1 BackendTrafficPolicy: how sessions behave toward endpoints.

mod affinity;
mod circuit_breaker;
mod forwarding;
mod load_balancer;
mod proxy_protocol;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::policy::{check_kinds, check_targets};
use super::rules::Rules;
use super::time_span::DurationBounds;
use super::{GatewayDuration, HealthCheck, PolicyStatus, PolicyTarget, TcpKeepalive};
use crate::kind::Kind;
use crate::meta::{ObjectMeta, is_default};
use crate::settings::{BackendSettings, UdpSettings};
use crate::validation::FieldErrors;

pub use self::affinity::{AffinityReplication, AffinityType, BackendAffinity, ClientIpAffinity, QuicAffinity};
pub use self::circuit_breaker::{CircuitBreaker, PerEndpointCircuitBreaker};
pub use self::forwarding::BackendForwarding;
pub use self::load_balancer::{BackendLoadBalancer, LoadBalancerType, UdpBalancing};
pub use self::proxy_protocol::{BackendProxyProtocol, BackendProxyUdp, BackendProxyVersion};

/// guideway.dev/v1alpha1 BackendTrafficPolicy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackendTrafficPolicy {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Desired state.
    pub spec: BackendTrafficPolicySpec,
    /// Observed state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: PolicyStatus,
}

/// `spec` of a BackendTrafficPolicy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackendTrafficPolicySpec {
    /// Routes, Services (or ports of them by `sectionName`) and Backends in the policy's namespace.
    #[schemars(length(min = 1, max = 16))]
    pub target_refs: Vec<PolicyTarget>,
    /// Whether less specific policies supply the settings that this one lacks. Default true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inherit: Option<bool>,
    /// Timeouts toward endpoints.
    #[serde(default, skip_serializing_if = "is_default")]
    pub timeout: BackendTimeout,
    /// TCP keepalive toward endpoints; absent means off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tcp_keepalive: Option<TcpKeepalive>,
    /// Lifetime of UDP flows.
    #[serde(default, skip_serializing_if = "is_default")]
    pub udp: BackendUdp,
    /// The load-balancing algorithm. Default: Maglev.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load_balancer: Option<BackendLoadBalancer>,
    /// Session affinity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affinity: Option<BackendAffinity>,
    /// Health checks of the endpoints; if absent, those of the Backend apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<HealthCheck>,
    /// PROXY protocol toward endpoints; absent means off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_protocol: Option<BackendProxyProtocol>,
    /// Connection limits per endpoint; absent means unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub circuit_breaker: Option<CircuitBreaker>,
    /// Whether sessions are proxied or forwarded in the kernel. Default: defaultForwardingMode of the IPAddressPool.
    #[serde(default, skip_serializing_if = "is_default")]
    pub forwarding: BackendForwarding,
}

/// Timeouts toward endpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackendTimeout {
    /// TCP and TLS sessions.
    #[serde(skip_serializing_if = "is_default")]
    pub tcp: BackendTcpTimeout,
}

/// Timeouts of TCP and TLS sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackendTcpTimeout {
    /// Timeout for connecting to one endpoint, including the TLS handshake with a BackendTLSPolicy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connect_timeout: Option<GatewayDuration>,
    /// For how long a connection that the last endpoint refuses is tried again, about once a second. From 1s to 1m. Default: not at all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_timeout: Option<GatewayDuration>,
    /// Timeout for the endpoint's first byte, counted from the first byte sent to it. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_byte_timeout: Option<GatewayDuration>,
    /// Closes a session that has had no data in either direction for this long. Default: the listener's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_timeout: Option<GatewayDuration>,
    /// Closes a session whose queued data for one side has made no progress for this long. Default: off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub write_stall_timeout: Option<GatewayDuration>,
    /// Once the endpoint has sent its FIN, closes the session after this long without data from the client; `0s` closes it at once.
    /// Default: `idleTimeout`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_fin_timeout: Option<GatewayDuration>,
    /// Once the client has sent its FIN, closes the session after this long without data from the endpoint; `0s` closes it at once.
    /// Default: `idleTimeout`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint_fin_timeout: Option<GatewayDuration>,
    /// How long sent bytes may stay unacknowledged (`TCP_USER_TIMEOUT`, RFC 5482). Default: the kernel's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_timeout: Option<GatewayDuration>,
}

/// Lifetime of UDP flows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackendUdp {
    /// Closes a flow that has had no datagram in either direction for this long. Default 60s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_timeout: Option<GatewayDuration>,
    /// Whether replies are expected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<UdpMode>,
    /// The flow ends after this many replies (DNS: 1). Default: not limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub expected_replies: Option<u32>,
    /// Whether an endpoint is selected for each flow or for each datagram.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub balancing: Option<UdpBalancing>,
}

/// Whether replies are expected on UDP flows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum UdpMode {
    /// Replies are expected.
    #[default]
    TwoWay,
    /// No replies are expected (syslog, statsd): their absence is not a failure, and the first ICMP error moves a flow to the next
    /// endpoint.
    OneWay,
}

impl BackendTcpTimeout {
    fn check(&self, path: &str, errors: &mut FieldErrors) {
        for (bounds, field, span) in [
            (DurationBounds::WAIT, "connectTimeout", &self.connect_timeout),
            (DurationBounds::WAIT, "firstByteTimeout", &self.first_byte_timeout),
            (DurationBounds::RETRY, "retryTimeout", &self.retry_timeout),
            (DurationBounds::LAST, "idleTimeout", &self.idle_timeout),
            (DurationBounds::LAST, "writeStallTimeout", &self.write_stall_timeout),
            (DurationBounds::FIN, "clientFinTimeout", &self.client_fin_timeout),
            (DurationBounds::FIN, "endpointFinTimeout", &self.endpoint_fin_timeout),
            (DurationBounds::USER_TIMEOUT, "userTimeout", &self.user_timeout),
        ] {
            bounds.check(span.as_ref(), &format!("{path}.{field}"), errors);
        }
    }
}

impl BackendTrafficPolicySpec {
    /// Converts to the data plane's settings.
    pub fn settings(&self) -> BackendSettings {
        let length = |span: &Option<GatewayDuration>| span.as_ref().map(GatewayDuration::length);
        let tcp = &self.timeout.tcp;
        let breaker = self.circuit_breaker.as_ref().map(CircuitBreaker::settings);
        let (max_connections, max_waiting) = breaker.unwrap_or_default();
        BackendSettings {
            connect_timeout: length(&tcp.connect_timeout),
            retry_timeout: length(&tcp.retry_timeout),
            first_byte_timeout: length(&tcp.first_byte_timeout),
            tcp_idle_timeout: length(&tcp.idle_timeout),
            write_stall_timeout: length(&tcp.write_stall_timeout),
            client_fin_timeout: length(&tcp.client_fin_timeout),
            endpoint_fin_timeout: length(&tcp.endpoint_fin_timeout),
            keepalive: self.tcp_keepalive.as_ref().map(TcpKeepalive::settings),
            user_timeout: length(&tcp.user_timeout),
            proxy: self.proxy_protocol.as_ref().map(BackendProxyProtocol::settings),
            max_connections,
            max_connections_scope: self
                .circuit_breaker
                .as_ref()
                .map(|breaker| breaker.scope)
                .unwrap_or_default(),
            max_waiting,
            queue_timeout: (self.circuit_breaker.as_ref()).and_then(|breaker| length(&breaker.queue_timeout)),
            forwarding: self.forwarding.mode,
            preserves_client_address: self.forwarding.preserve_client_address
                && self.forwarding.mode != crate::settings::ForwardingMode::DirectReturn,
            udp: UdpSettings {
                idle_timeout: length(&self.udp.idle_timeout),
                one_way: self.udp.mode == Some(UdpMode::OneWay),
                expected_replies: self.udp.expected_replies,
            },
            is_translated_by_endpoint: false,
            refusals: crate::settings::KernelRefusals::default(),
        }
    }

    /// Unsets the settings that have their default value, which overrides an inherited one.
    pub fn unset_defaults(&mut self) {
        self.load_balancer.take_if(|balancer| is_default(balancer));
        self.affinity.take_if(|affinity| is_default(affinity));
        self.udp.mode.take_if(|mode| is_default(mode));
        self.udp.balancing.take_if(|balancing| is_default(balancing));
    }

    /// Rejects the settings that cannot work together.
    pub(crate) fn check_combinations(&self, errors: &mut FieldErrors) {
        self.check_balancing(errors);
        self.check_quic(errors);
    }
}

/// The kinds that the policy can target.
const TARGETS: [Kind; 5] = [
    Kind::TcpRoute,
    Kind::UdpRoute,
    Kind::TlsRoute,
    Kind::Service,
    Kind::Backend,
];

impl Rules for BackendTrafficPolicy {
    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        let (spec, tcp) = (&self.spec, &self.spec.timeout.tcp);
        check_targets(&spec.target_refs, errors);
        check_kinds(&spec.target_refs, &TARGETS, errors);
        for (index, target) in spec.target_refs.iter().enumerate() {
            if target.section_name.is_some() && target.kind() != Some(Kind::Service) {
                errors.forbidden(
                    format!("spec.targetRefs[{index}].sectionName"),
                    "must only be set for a Service, where it names a port",
                );
            }
        }
        tcp.check("spec.timeout.tcp", errors);
        DurationBounds::LAST.check(spec.udp.idle_timeout.as_ref(), "spec.udp.idleTimeout", errors);
        if let Some(keepalive) = &spec.tcp_keepalive {
            keepalive.check("spec.tcpKeepalive", errors);
        }
        if let Some(affinity) = &spec.affinity {
            affinity.check("spec.affinity", errors);
        }
        spec.check_combinations(errors);
        if let Some(health) = &spec.health_check {
            health.check("spec.healthCheck", errors);
        }
        if let Some(breaker) = &spec.circuit_breaker {
            breaker.check("spec.circuitBreaker", errors);
        }
        if spec.udp.mode == Some(UdpMode::OneWay) && spec.udp.expected_replies.is_some() {
            errors.forbidden(
                "spec.udp.expectedReplies",
                "must not be set when mode is OneWay, which expects no reply",
            );
        }
        let of_udp = |target: &PolicyTarget| target.kind() == Some(Kind::UdpRoute);
        if let Some(proxy) = &spec.proxy_protocol
            && proxy.version == BackendProxyVersion::V1
            && spec.target_refs.iter().any(of_udp)
        {
            errors.forbidden(
                "spec.proxyProtocol.version",
                "must not be V1 for a UDPRoute: version 1 does not support UDP; use V2",
            );
        }
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}
