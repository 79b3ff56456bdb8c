//! The settings of the two kinds of traffic policy.

use std::sync::Arc;

use super::{Merged, Setting, TrafficPolicy};
use crate::kind::Kind;
use crate::meta::{ObjectMeta, is_default};
use crate::object::Object;
use crate::resource::{BackendTrafficPolicy, BackendTrafficPolicySpec, ClientTrafficPolicy, ClientTrafficPolicySpec};
use crate::settings::{ClientSettings, ClusterGuard, SourceFilter};
use crate::validation::FieldErrors;

/// The ACL of a ClientTrafficPolicy.
pub const AUTHORIZATION: &str = "authorization";
/// The client certificates of a ClientTrafficPolicy.
pub const CLIENT_CERTIFICATE: &str = "clientCertificate";
/// The port range of a ClientTrafficPolicy.
pub const PORT_RANGE: &str = "portRange";
/// The session affinity of a BackendTrafficPolicy.
pub const AFFINITY: &str = "affinity";
/// The health checks of a BackendTrafficPolicy.
pub const HEALTH_CHECK: &str = "healthCheck";
/// The settings of a BackendTrafficPolicy that are the same for all backends of a route.
pub const RULE_WIDE: [&str; 2] = [AFFINITY, LOAD_BALANCER];

const LOAD_BALANCER: &str = "loadBalancer";
const CONNECTIONS: &str = "connection.connectionLimit.value";
const CONNECTIONS_PER_CLIENT: &str = "connection.connectionLimit.perClient";
const CONNECTIONS_PER_ROUTE: &str = "connection.connectionLimit.perRoute";
const RATE: &str = "connection.rateLimit.listener";
const RATE_PER_CLIENT: &str = "connection.rateLimit.client";

macro_rules! setting {
    ($name:expr, $($($field:ident).+),+) => {
        Setting {
            name: $name,
            is_set: |spec| $(!is_default(&spec.$($field).+))||+,
            copy: |to, from| {
                $(to.$($field).+.clone_from(&from.$($field).+);)+
            },
        }
    };
}

impl TrafficPolicy for ClientTrafficPolicy {
    type Spec = ClientTrafficPolicySpec;
    const KIND: Kind = Kind::ClientTrafficPolicy;
    #[rustfmt::skip]
    const SETTINGS: &'static [Setting<Self::Spec>] = &[
        setting!("timeout.tcp.idleTimeout", timeout.tcp.idle_timeout),
        setting!("timeout.tcp.userTimeout", timeout.tcp.user_timeout),
        setting!("timeout.tls.handshakeTimeout", timeout.tls.handshake_timeout),
        setting!(AUTHORIZATION, authorization),
        setting!("client", client),
        setting!("refusalAction", refusal_action),
        setting!("redirectToHTTPS", redirect_to_https),
        setting!(CONNECTIONS, connection.connection_limit.value),
        setting!(CONNECTIONS_PER_CLIENT, connection.connection_limit.per_client),
        setting!(CONNECTIONS_PER_ROUTE, connection.connection_limit.per_route),
        setting!("connection.connectionLimit.maxConnectionDuration", connection.connection_limit.max_connection_duration),
        setting!(RATE, connection.rate_limit.listener),
        setting!(RATE_PER_CLIENT, connection.rate_limit.client),
        setting!("connection.acceptLimits", connection.accept_limits),
        setting!("tcpKeepalive", tcp_keepalive),
        setting!("udp.maxFlows", udp.max_flows),
        setting!("udp.maxFlowsPerClient", udp.max_flows_per_client),
        setting!("udp.rateLimit.packetsPerSecond", udp.rate_limit.packets_per_second),
        setting!("udp.rateLimit.bytesPerSecond", udp.rate_limit.bytes_per_second),
        setting!("udp.amplification", udp.amplification),
        setting!("proxyProtocol", proxy_protocol),
        setting!(CLIENT_CERTIFICATE, client_certificate),
        setting!("tls.alpnProtocols", tls.alpn_protocols),
        setting!("tls.startTLS/plaintextHostname", tls.start_tls, tls.plaintext_hostname),
        setting!("tls.minVersion/maxVersion", tls.min_version, tls.max_version),
        setting!("tls.ciphers", tls.ciphers),
        setting!("tls.ecdhCurves", tls.ecdh_curves),
        setting!(PORT_RANGE, port_range),
    ];

    fn of(object: &Object) -> Option<&Self> {
        match object {
            Object::ClientTrafficPolicy(policy) => Some(policy),
            _ => None,
        }
    }

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn spec(&self) -> &Self::Spec {
        &self.spec
    }

    fn inherits(&self) -> bool {
        self.spec.inherit != Some(false)
    }

    fn is_consistent(_: &Self::Spec) -> bool {
        true
    }
}

impl Merged<'_, ClientTrafficPolicy> {
    /// The data plane's settings, with the compiled ACL. Each limit has the `scope` of the policy that it comes from.
    pub fn settings_with(&self, sources: Option<Arc<SourceFilter>>) -> ClientSettings {
        let guard = |limit| Some(self.source(limit)?.spec.connection.cluster_guard());
        let mut settings = self.spec.settings_with(sources);
        settings.guard.cluster = ClusterGuard {
            connections: guard(CONNECTIONS).and_then(|guard| guard.connections),
            connections_per_client: guard(CONNECTIONS_PER_CLIENT).and_then(|guard| guard.connections_per_client),
            connections_per_route: guard(CONNECTIONS_PER_ROUTE).and_then(|guard| guard.connections_per_route),
            rate: guard(RATE).and_then(|guard| guard.rate),
            rate_per_client: guard(RATE_PER_CLIENT).and_then(|guard| guard.rate_per_client),
        };
        settings
    }
}

impl TrafficPolicy for BackendTrafficPolicy {
    type Spec = BackendTrafficPolicySpec;
    const KIND: Kind = Kind::BackendTrafficPolicy;
    #[rustfmt::skip]
    const SETTINGS: &'static [Setting<Self::Spec>] = &[
        setting!("timeout.tcp.connectTimeout", timeout.tcp.connect_timeout),
        setting!("timeout.tcp.retryTimeout", timeout.tcp.retry_timeout),
        setting!("timeout.tcp.firstByteTimeout", timeout.tcp.first_byte_timeout),
        setting!("timeout.tcp.idleTimeout", timeout.tcp.idle_timeout),
        setting!("timeout.tcp.writeStallTimeout", timeout.tcp.write_stall_timeout),
        setting!("timeout.tcp.clientFinTimeout", timeout.tcp.client_fin_timeout),
        setting!("timeout.tcp.endpointFinTimeout", timeout.tcp.endpoint_fin_timeout),
        setting!("timeout.tcp.userTimeout", timeout.tcp.user_timeout),
        setting!("tcpKeepalive", tcp_keepalive),
        setting!("udp.idleTimeout", udp.idle_timeout),
        setting!("udp.mode/expectedReplies/balancing", udp.mode, udp.expected_replies, udp.balancing),
        setting!(LOAD_BALANCER, load_balancer),
        setting!(AFFINITY, affinity),
        setting!(HEALTH_CHECK, health_check),
        setting!("proxyProtocol", proxy_protocol),
        setting!("circuitBreaker", circuit_breaker),
        setting!("forwarding", forwarding),
    ];

    fn of(object: &Object) -> Option<&Self> {
        match object {
            Object::BackendTrafficPolicy(policy) => Some(policy),
            _ => None,
        }
    }

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn spec(&self) -> &Self::Spec {
        &self.spec
    }

    fn inherits(&self) -> bool {
        self.spec.inherit != Some(false)
    }

    fn is_consistent(spec: &Self::Spec) -> bool {
        let mut errors = FieldErrors::default();
        spec.check_combinations(&mut errors);
        errors.is_empty()
    }
}
