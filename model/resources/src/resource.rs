//! The resource types, one file per kind, with their defaults and validation.
//!
//! The serde attributes define the API's JSON, and the schemars attributes the constraints on single fields. Both the
//! published schemas and decoding use them. Cross-field validation is in each kind's `Rules` implementation.

mod acme_certificate;
mod acme_issuer;
mod address_placement;
mod address_range;
mod api_token;
mod backend;
mod backend_tls_policy;
mod backend_traffic_policy;
mod ban;
mod blob;
mod cidr;
mod client_traffic_policy;
mod config_map;
mod data;
mod drain;
mod endpoint_slice;
mod endpoints;
mod exposed_service;
mod exposure_policy;
mod floating_address;
mod gateway;
mod gateway_class;
mod health_check;
mod ip_address_pool;
mod keepalive;
mod kubernetes_source;
mod listener;
mod listener_set;
mod move_report;
mod namespace;
mod oidc_provider;
mod policy;
mod rebalance;
mod reference;
mod reference_grant;
mod resource_quota;
mod role;
mod role_binding;
mod route;
pub(crate) mod rules;
pub(crate) mod sealed;
mod secret;
mod service;
mod single_writer;
mod tcp_route;
mod time_span;
mod tls_route;
mod udp_route;

pub use self::acme_certificate::{
    AcmeCertificate, AcmeCertificateSpec, AcmeCertificateStatus, AcmeChallenge, AcmeOrder, AcmeRenewalWindow,
};
pub use self::acme_issuer::{
    AcmeBackoff, AcmeChallengeType, AcmeIssuer, AcmeIssuerSpec, AcmeIssuerStatus, AcmeSolver, ExternalAccountBinding,
    Rfc2136, TsigAlgorithm,
};
pub use self::address_placement::{AddressPlacement, PlacementStatus};
pub use self::address_range::{AddressRange, InvalidAddressRange};
pub use self::api_token::{ApiToken, ApiTokenSpec};
pub use self::backend::{
    Backend, BackendEndpoint, BackendSpec, BackendStandby, BackendStatus, EndpointQuorum, Failback, PreferredFamily,
    SrvEndpoint, SrvPriority, StandbyMode,
};
pub use self::backend_tls_policy::{
    BackendTlsPolicy, BackendTlsPolicySpec, BackendTlsValidation, SubjectAltName, SubjectAltNameType,
};
pub use self::backend_traffic_policy::{
    AffinityReplication, AffinityType, BackendAffinity, BackendForwarding, BackendLoadBalancer, BackendProxyProtocol,
    BackendProxyUdp, BackendProxyVersion, BackendTcpTimeout, BackendTimeout, BackendTrafficPolicy,
    BackendTrafficPolicySpec, BackendUdp, CircuitBreaker, ClientIpAffinity, LoadBalancerType,
    PerEndpointCircuitBreaker, QuicAffinity, UdpBalancing, UdpMode,
};
pub use self::ban::{Ban, BanGateway, BanSpec};
pub use self::blob::Blob;
pub use self::cidr::{Cidr, NotACidr};
pub use self::client_traffic_policy::{
    AmplificationGuard, Authorization, AuthorizationAction, AuthorizationPrincipal, AuthorizationRule,
    ClientCertificate, ClientConnection, ClientConnectionLimit, ClientIdentity, ClientProxyProtocol, ClientRateLimit,
    ClientTcpTimeout, ClientTimeout, ClientTls, ClientTlsTimeout, ClientTrafficPolicy, ClientTrafficPolicySpec,
    ClientUdp, ConnectionRate, DatagramRateLimit, RateUnit, RefusalAction, TlsVersion,
};
pub use self::config_map::ConfigMap;
pub use self::drain::{
    AtDeadline, Drain, DrainAffinity, DrainBackend, DrainDetails, DrainEndpoint, DrainNode, DrainPace, DrainPhase,
    DrainRemaining, DrainSpec, DrainStatus, DrainTarget, DrainUdp, Drained,
};
pub use self::endpoint_slice::{
    AddressType, EndpointConditions, EndpointHints, EndpointPort, EndpointSlice, ForNode, ForZone, SliceEndpoint,
};
pub use self::endpoints::{EndpointAddress, EndpointSubset, Endpoints};
pub use self::exposed_service::{ExposedService, ExposedServiceSpec};
pub use self::exposure_policy::{ExposurePolicy, ExposurePolicySpec, port_range};
pub use self::floating_address::{
    AddressMove, AddressUser, AddressUserKind, FloatingAddress, FloatingAddressSpec, FloatingAddressStatus, HookState,
    HookStatus, MoveReason,
};
pub use self::gateway::address::{GatewayAddress, GatewayStatusAddress};
pub use self::gateway::tls::{
    FrontendTls, FrontendTlsConfig, FrontendValidation, FrontendValidationMode, GatewayBackendTls, GatewayTls,
    PortFrontendTls,
};
pub use self::gateway::{
    AllowedListeners, Gateway, GatewayInfrastructure, GatewaySpec, GatewayStatus, ListenerNamespaceScope,
    ListenerNamespaces, ListenerStatus,
};
pub use self::gateway_class::{CONTROLLER_NAME, GatewayClass, GatewayClassSpec, GatewayClassStatus, SupportedFeature};
pub use self::health_check::{
    ActiveHealthCheck, ActiveHealthCheckType, AgentHealthCheck, CheckContext, DnsActiveHealthCheck,
    EndpointHealthCheck, GrpcActiveHealthCheck, HealthCheck, HealthCheckCertificate, HealthCheckConnect,
    HealthCheckData, HealthCheckHeader, HealthCheckMatch, HealthCheckOverrides, HealthCheckPayload,
    HealthCheckPayloadType, HealthCheckProxyProtocol, HealthCheckSecret, HealthCheckStep, HttpActiveHealthCheck,
    HttpStatusRange, InitialHealthState, PassiveHealthCheck, SecretKeyReference, SessionsOnDown, SlowStart,
    TcpActiveHealthCheck, TlsActiveHealthCheck, UdpActiveHealthCheck,
};
pub use self::ip_address_pool::{
    AddressSharing, Announce, ApiCertificate, IpAddressPool, IpAddressPoolSpec, IpAddressPoolStatus, PoolPurpose,
};
pub use self::keepalive::TcpKeepalive;
pub use self::kubernetes_source::{
    KubeconfigSecretRef, KubernetesEndpoints, KubernetesSource, KubernetesSourceSpec, KubernetesSourceStatus,
};
pub use self::listener::{
    AllowedRoutes, Listener, ListenerTls, RouteGroupKind, RouteNamespaceScope, RouteNamespaces, TlsMode,
};
pub use self::listener_set::{ListenerSet, ListenerSetSpec, ListenerSetStatus};
pub use self::move_report::{LossReason, MoveReport};
pub use self::namespace::{Namespace, NamespacePhase, NamespaceSpec, NamespaceStatus};
pub use self::oidc_provider::{ClientSecretRef, OidcProvider, OidcProviderSpec};
pub use self::policy::{AnyPolicy, PolicyAncestorStatus, PolicyStatus, PolicyTarget};
pub use self::rebalance::{
    Rebalance, RebalanceEndpoint, RebalancePace, RebalancePhase, RebalanceSpec, RebalanceStatus, RebalanceTarget,
    RebalanceTargetKind,
};
pub use self::reference::{
    BackendRef, GATEWAY_GROUP, LocalObjectReference, ObjectReference, ParametersReference, ParentGatewayReference,
    ParentReference, ReferentReference, SecretReference,
};
pub use self::reference_grant::{ReferenceGrant, ReferenceGrantFrom, ReferenceGrantSpec, ReferenceGrantTo};
pub use self::resource_quota::{ResourceQuota, ResourceQuotaSpec, ResourceQuotaStatus};
pub use self::role::{ClusterRole, PolicyRule, Role};
pub use self::role_binding::{ClusterRoleBinding, RBAC_GROUP, RoleBinding, RoleKind, RoleRef, Subject, SubjectKind};
pub use self::route::{AnyRoute, RouteParentStatus, RouteRule, RouteSpec, RouteStatus};
pub use self::rules::can_be_endpoint;
pub use self::secret::Secret;
pub use self::service::port::{IntOrString, IpProtocol, ServicePort};
pub use self::service::status::{LoadBalancerIngress, LoadBalancerPortStatus, LoadBalancerStatus, ServiceStatus};
pub use self::service::{
    ClientIpConfig, ExternalTrafficPolicy, InternalTrafficPolicy, IpFamily, IpFamilyPolicy, Service, ServiceSpec,
    ServiceType, SessionAffinity, SessionAffinityConfig,
};
pub use self::single_writer::{SingleWriter, SwitchoverPhase, SwitchoverStatus, WriterPhase, WriterStatus};
pub use self::tcp_route::TcpRoute;
pub use self::time_span::{GatewayDuration, InvalidDuration};
pub use self::tls_route::{TlsRoute, TlsRouteSpec};
pub use self::udp_route::UdpRoute;
pub use crate::settings::{ForwardingMode, PortRange, StartTls};
