//! The resource types, one file a kind: shape, defaults and rules.
//!
//! The serde attributes give the JSON of the API, the schemars attributes the bounds of single fields; both the
//! published schemas and decoding use them. What needs more than one field is in `rules` and each kind's part
//! of it.

mod address_range;
mod api_token;
mod backend;
mod backend_tls_policy;
mod backend_traffic_policy;
mod blob;
mod cidr;
mod client_traffic_policy;
mod config_map;
mod data;
mod drain;
mod endpoint_slice;
mod endpoints;
mod exposure_policy;
mod floating_address;
mod gateway;
mod gateway_class;
mod health_check;
mod ip_address_pool;
mod keepalive;
mod listener;
mod listener_set;
mod namespace;
mod policy;
mod reference;
mod reference_grant;
mod resource_quota;
mod role;
mod role_binding;
mod route;
pub(crate) mod rules;
mod secret;
mod service;
mod tcp_route;
mod time_span;
mod tls_route;
mod udp_route;

pub use address_range::{AddressRange, InvalidAddressRange};
pub use api_token::{ApiToken, ApiTokenSpec};
pub use backend::{Backend, BackendEndpoint, BackendSpec, BackendStatus};
pub use backend_tls_policy::{
    BackendTlsPolicy, BackendTlsPolicySpec, BackendTlsValidation, SubjectAltName, SubjectAltNameType,
};
pub use backend_traffic_policy::{
    AffinityReplication, AffinityType, BackendAffinity, BackendProxyProtocol, BackendProxyUdp, BackendProxyVersion,
    BackendTcpTimeout, BackendTimeout, BackendTrafficPolicy, BackendTrafficPolicySpec, BackendUdp, CircuitBreaker,
    ClientIpAffinity, PerEndpointCircuitBreaker, UdpMode,
};
pub use blob::Blob;
pub use cidr::{Cidr, NotACidr};
pub use client_traffic_policy::{
    AmplificationGuard, Authorization, AuthorizationAction, AuthorizationPrincipal, AuthorizationRule,
    ClientCertificate, ClientConnection, ClientConnectionLimit, ClientIdentity, ClientProxyProtocol, ClientRateLimit,
    ClientTcpTimeout, ClientTimeout, ClientTls, ClientTlsTimeout, ClientTrafficPolicy, ClientTrafficPolicySpec,
    ClientUdp, ConnectionRate, DatagramRateLimit, RateUnit, RefusalAction,
};
pub use config_map::ConfigMap;
pub use drain::{
    AtDeadline, Drain, DrainBackend, DrainEndpoint, DrainNode, DrainPace, DrainPhase, DrainRemaining, DrainSpec,
    DrainStatus, DrainTarget, DrainUdp, Drained,
};
pub use endpoint_slice::{
    AddressType, EndpointConditions, EndpointHints, EndpointPort, EndpointSlice, ForNode, ForZone, SliceEndpoint,
};
pub use endpoints::{EndpointAddress, EndpointSubset, Endpoints};
pub(crate) use exposure_policy::port_range;
pub use exposure_policy::{ExposurePolicy, ExposurePolicySpec};
pub use floating_address::{
    AddressMove, AddressUser, AddressUserKind, FloatingAddress, FloatingAddressSpec, FloatingAddressStatus,
};
pub use gateway::address::{GatewayAddress, GatewayStatusAddress};
pub use gateway::tls::{
    FrontendTls, FrontendTlsConfig, FrontendValidation, FrontendValidationMode, GatewayBackendTls, GatewayTls,
    PortFrontendTls,
};
pub use gateway::{
    AllowedListeners, Gateway, GatewayInfrastructure, GatewaySpec, GatewayStatus, ListenerNamespaceScope,
    ListenerNamespaces, ListenerStatus,
};
pub use gateway_class::{GatewayClass, GatewayClassSpec, GatewayClassStatus, SupportedFeature};
pub use health_check::{
    ActiveHealthCheck, ActiveHealthCheckType, DnsActiveHealthCheck, HealthCheck, HealthCheckOverrides,
    HealthCheckPayload, HealthCheckPayloadType, HttpActiveHealthCheck, PassiveHealthCheck, SessionsOnDown, SlowStart,
    TcpActiveHealthCheck, TlsActiveHealthCheck, UdpActiveHealthCheck,
};
pub use ip_address_pool::{Announce, IpAddressPool, IpAddressPoolSpec, IpAddressPoolStatus, PoolPurpose};
pub use keepalive::TcpKeepalive;
pub use listener::{
    AllowedRoutes, Listener, ListenerTls, RouteGroupKind, RouteNamespaceScope, RouteNamespaces, TlsMode,
};
pub use listener_set::{ListenerSet, ListenerSetSpec, ListenerSetStatus};
pub use namespace::{Namespace, NamespacePhase, NamespaceSpec, NamespaceStatus};
pub use policy::{AnyPolicy, PolicyAncestorStatus, PolicyStatus, PolicyTarget};
pub use reference::{
    BackendRef, GATEWAY_GROUP, LocalObjectReference, ObjectReference, ParametersReference, ParentGatewayReference,
    ParentReference, ReferentReference, SecretReference,
};
pub use reference_grant::{ReferenceGrant, ReferenceGrantFrom, ReferenceGrantSpec, ReferenceGrantTo};
pub use resource_quota::{ResourceQuota, ResourceQuotaSpec, ResourceQuotaStatus};
pub use role::{ClusterRole, PolicyRule, Role};
pub use role_binding::{ClusterRoleBinding, RBAC_GROUP, RoleBinding, RoleKind, RoleRef, Subject, SubjectKind};
pub use route::{AnyRoute, RouteParentStatus, RouteRule, RouteSpec, RouteStatus};
pub use rules::can_be_endpoint;
pub use secret::Secret;
pub use service::port::{IntOrString, IpProtocol, ServicePort};
pub use service::status::{LoadBalancerIngress, LoadBalancerPortStatus, LoadBalancerStatus, ServiceStatus};
pub use service::{
    ClientIpConfig, ExternalTrafficPolicy, InternalTrafficPolicy, IpFamily, IpFamilyPolicy, Service, ServiceSpec,
    ServiceType, SessionAffinity, SessionAffinityConfig,
};
pub use tcp_route::TcpRoute;
pub use time_span::{NotATimeSpan, TimeSpan};
pub use tls_route::{TlsRoute, TlsRouteSpec};
pub use udp_route::UdpRoute;
