//! guideway.dev/v1alpha1 ClientTrafficPolicy: how sessions behave toward clients.

mod authorization;
mod client_certificate;
mod limits;
mod port_range;
mod proxy_protocol;
mod tls;
mod udp;

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::policy::{check_kinds, check_targets};
use super::rules::Rules;
use super::time_span::DurationBounds;
use super::{GatewayDuration, PolicyStatus, PolicyTarget, TcpKeepalive};
use crate::kind::Kind;
use crate::meta::{ObjectMeta, is_default};
use crate::settings::{ClientSettings, GuardSettings, PortRange, Refusal, SourceFilter};
use crate::validation::FieldErrors;

pub use self::authorization::{Authorization, AuthorizationAction, AuthorizationPrincipal, AuthorizationRule};
pub use self::client_certificate::ClientCertificate;
pub use self::limits::{
    ClientConnection, ClientConnectionLimit, ClientIdentity, ClientRateLimit, ConnectionRate, RateUnit, RefusalAction,
};
pub use self::proxy_protocol::ClientProxyProtocol;
pub use self::tls::{ClientTls, TlsVersion};
pub use self::udp::{AmplificationGuard, ClientUdp, DatagramRateLimit};

/// guideway.dev/v1alpha1 ClientTrafficPolicy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientTrafficPolicy {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Desired state.
    pub spec: ClientTrafficPolicySpec,
    /// Observed state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: PolicyStatus,
}

/// `spec` of a ClientTrafficPolicy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientTrafficPolicySpec {
    /// Gateways and ListenerSets in the policy's namespace, or listeners of them by `sectionName`.
    #[schemars(length(min = 1, max = 16))]
    pub target_refs: Vec<PolicyTarget>,
    /// Whether less specific policies supply the settings that this one lacks. Default true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inherit: Option<bool>,
    /// Timeouts toward clients.
    #[serde(default, skip_serializing_if = "is_default")]
    pub timeout: ClientTimeout,
    /// Source address ACL; absent allows every client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authorization: Option<Arc<Authorization>>,
    /// The address prefixes that identify one client for the limits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<ClientIdentity>,
    /// How a client is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusal_action: Option<RefusalAction>,
    /// Makes a TCP listener without a route answer each HTTP request with 308 and the same host, path and query over HTTPS.
    #[serde(rename = "redirectToHTTPS", skip_serializing_if = "Option::is_none")]
    pub redirect_to_https: Option<bool>,
    /// Connection and rate limits.
    #[serde(default, skip_serializing_if = "is_default")]
    pub connection: ClientConnection,
    /// TCP keepalive toward clients; absent means off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tcp_keepalive: Option<TcpKeepalive>,
    /// UDP flow and rate limits.
    #[serde(default, skip_serializing_if = "is_default")]
    pub udp: ClientUdp,
    /// PROXY protocol from load balancers in front of the listener; absent means off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_protocol: Option<ClientProxyProtocol>,
    /// Client certificate authentication (mTLS) where TLS is terminated; absent means that no certificate is requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_certificate: Option<ClientCertificate>,
    /// The TLS handshake of listeners of protocol TLS.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tls: ClientTls,
    /// Extends each targeted TCP or UDP listener to a range of ports; every target needs a `sectionName`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port_range: Option<PortRange>,
}

/// Timeouts toward clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientTimeout {
    /// TCP and TLS sessions.
    #[serde(skip_serializing_if = "is_default")]
    pub tcp: ClientTcpTimeout,
    /// Listeners of protocol TLS.
    #[serde(skip_serializing_if = "is_default")]
    pub tls: ClientTlsTimeout,
}

/// Timeouts of TCP and TLS sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientTcpTimeout {
    /// Closes a session that has had no data in either direction for this long. Default 1h.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_timeout: Option<GatewayDuration>,
    /// How long sent bytes may stay unacknowledged (`TCP_USER_TIMEOUT`, RFC 5482). Default: the kernel's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_timeout: Option<GatewayDuration>,
}

/// Timeouts of listeners of protocol TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientTlsTimeout {
    /// Timeout for the complete ClientHello, and in Terminate mode for the whole handshake. Default 15s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub handshake_timeout: Option<GatewayDuration>,
}

impl ClientTrafficPolicySpec {
    /// Converts to the data plane's settings.
    pub fn settings(&self) -> ClientSettings {
        self.settings_with(self.authorization.as_deref().map(Authorization::shared_filter))
    }

    /// Like `settings`, with a prebuilt source filter, which is expensive to build.
    pub(crate) fn settings_with(&self, sources: Option<Arc<SourceFilter>>) -> ClientSettings {
        let length = |span: &Option<GatewayDuration>| span.as_ref().map(GatewayDuration::length);
        ClientSettings {
            handshake_timeout: length(&self.timeout.tls.handshake_timeout),
            tcp_idle_timeout: length(&self.timeout.tcp.idle_timeout),
            max_connection_duration: length(&self.connection.connection_limit.max_connection_duration),
            keepalive: self.tcp_keepalive.as_ref().map(TcpKeepalive::settings),
            user_timeout: length(&self.timeout.tcp.user_timeout),
            max_flows: self.udp.max_flows,
            max_flows_per_client: self.udp.max_flows_per_client,
            proxy: self.proxy_protocol.as_ref().map(ClientProxyProtocol::settings),
            // The compiler resolves the certificate references.
            clients: None,
            gateway_clients: None,
            backend_certificate: None,
            alpn_protocols: self.tls.alpn_protocols.clone(),
            tls_parameters: self.tls.parameters(),
            start_tls: self.tls.start_tls,
            plaintext_hostname: self
                .tls
                .plaintext_hostname
                .as_ref()
                .map(|name| name.trim().trim_end_matches('.').to_owned()),
            // Whether it is in force depends on the other listeners.
            port_range: None,
            redirects_to_https: self.redirect_to_https == Some(true),
            is_ipv4_only: false,
            guard: self.guard(sources),
            accept_limits: self.connection.accept_limits.clone(),
            refusals: crate::settings::KernelRefusals::default(),
        }
    }

    /// Unsets the settings that have their default value, which overrides an inherited one.
    pub fn unset_defaults(&mut self) {
        self.client.take_if(|client| is_default(client));
        self.refusal_action.take_if(|action| is_default(action));
    }

    fn guard(&self, sources: Option<Arc<SourceFilter>>) -> GuardSettings {
        let limit = &self.connection.connection_limit;
        let rate = &self.connection.rate_limit;
        GuardSettings {
            sources,
            refusal: match self.refusal_action.unwrap_or_default() {
                RefusalAction::Reset => Refusal::Reset,
                RefusalAction::Drop => Refusal::Drop,
            },
            client: self.client.clone().unwrap_or_default().prefix(),
            connections: limit.value,
            connections_per_client: limit.per_client,
            connections_per_route: limit.per_route,
            rate: rate.listener.as_ref().map(ConnectionRate::settings),
            rate_per_client: rate.client.as_ref().map(ConnectionRate::settings),
            datagrams: self.udp.bounds(),
            cluster: self.connection.cluster_guard(),
        }
    }
}

impl Rules for ClientTrafficPolicy {
    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        let spec = &self.spec;
        check_targets(&spec.target_refs, errors);
        check_kinds(&spec.target_refs, &[Kind::Gateway, Kind::ListenerSet], errors);
        for (bounds, path, span) in [
            (
                DurationBounds::WAIT,
                "spec.timeout.tls.handshakeTimeout",
                &spec.timeout.tls.handshake_timeout,
            ),
            (
                DurationBounds::LAST,
                "spec.timeout.tcp.idleTimeout",
                &spec.timeout.tcp.idle_timeout,
            ),
            (
                DurationBounds::USER_TIMEOUT,
                "spec.timeout.tcp.userTimeout",
                &spec.timeout.tcp.user_timeout,
            ),
        ] {
            bounds.check(span.as_ref(), path, errors);
        }
        if let Some(keepalive) = &spec.tcp_keepalive {
            keepalive.check("spec.tcpKeepalive", errors);
        }
        if let Some(proxy) = &spec.proxy_protocol {
            proxy.check("spec.proxyProtocol", errors);
        }
        if let Some(authorization) = &spec.authorization {
            authorization.check("spec.authorization", errors);
        }
        if let Some(range) = spec.port_range {
            range.check("spec.portRange", &spec.target_refs, errors);
        }
        spec.connection.check("spec.connection", errors);
        spec.tls.check("spec.tls", errors);
        spec.udp.check("spec.udp", errors);
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}
