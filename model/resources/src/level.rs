//! Cluster levels that are needed below the state machine, which has the full list as constants of `State`.

/// The level of the first release.
pub const OLDEST_LEVEL: u32 = 6;
/// Introduced ACMEIssuers and ACMECertificates.
pub const ACME: u32 = 8;
/// Introduced `placement` and `announce: Hook` in an IPAddressPool.
pub const ADDRESS_PLACEMENT: u32 = 8;
/// Introduced the forwarding mode Auto, and NAT from a listener's own address.
pub const AUTO_FORWARDING: u32 = 8;
/// Introduced Bans.
pub const BANS: u32 = 8;
/// Introduced `withdrawWhenDown` in an IPAddressPool, and the BGP daemon's state in address reports.
pub const BGP_STATE: u32 = 8;
/// Introduced the condition `guideway.dev/Healthy`.
pub const DIAGNOSED: u32 = 6;
/// Introduced the Endpoints kind, and enforcement of settings that level 6 only stored.
pub const ENFORCED_SETTINGS: u32 = 7;
/// Introduced health checks over TLS, with steps, Secrets, gRPC, agents and per-endpoint settings, and endpoints from SRV
/// records and ExternalName Services.
pub const EXTENDED_CHECKS: u32 = 8;
/// Introduced IPAddressPools and Services of type LoadBalancer.
pub const FLOATING_ADDRESSES: u32 = 7;
/// Introduced reports of forwarding loops.
pub const FORWARDING_LOOPS: u32 = 7;
/// Introduced settings that imported configurations need: an endpoint's `quorum`, `standby.overflow`, affinity with a prefix length of 0,
/// `tls.plaintextHostname`, `proxyProtocol.ignoreUntrusted`, and the `priority` of an IPAddressPool.
pub const IMPORTED_SETTINGS: u32 = 8;
/// Introduced an endpoint's `maxConnections`, `preferredFamily`, `healthCheck.passive` and `healthCheck.expectedMD5`, a health check's
/// `active.connectTimeout` and `passive.ignoreResets`, and `retryTimeout`.
pub const ENDPOINT_SETTINGS: u32 = 9;
/// Introduced `acceptLimits`, `queueTimeout`, `clientFinTimeout`, `endpointFinTimeout`, and a listener's TLS versions, ciphers and curves.
pub const CONNECTION_SETTINGS: u32 = 9;
/// Introduced kernel forwarding.
pub const KERNEL_FORWARDING: u32 = 7;
/// Introduced KubernetesSources.
pub const KUBERNETES_SOURCES: u32 = 7;
/// Introduced last good versions of Secrets and ConfigMaps.
pub const LAST_GOOD: u32 = 8;
/// Introduced MetalLB's annotations, reclaiming of previous addresses, the condition `guideway.dev/Healthy` of a Service, and
/// `servicesWithoutClass` and `disconnect` in a KubernetesSource.
pub const METALLB_MIGRATION: u32 = 8;
/// Introduced the role `system:monitoring`.
pub const MONITORING: u32 = 7;
/// Introduced QUIC listeners, QUIC affinity, the QUIC health check, and replication of proxied UDP flows.
pub const QUIC: u32 = 8;
/// Introduced Rebalances.
pub const REBALANCES: u32 = 8;
/// Introduced move reports, the cause PortBlocked, and conditions that account for health checks, address families and routes that the
/// nodes have not evaluated yet.
pub const REPORTS: u32 = 9;
/// Introduced one writer for all Backends that share a server, leases that outlive their Backend, switchovers that ignore the wall clock,
/// the election of writers by the nodes that reach them, and `tls` in a Galera check.
pub const WRITER_GROUPS: u32 = 10;
/// Introduced the cause ProxiedConnections, and the counts of unconfirmed sessions and reset connections in a move's report.
pub const SURVIVAL_COUNTS: u32 = 10;
/// Introduced `closeIdleAfter` and `affinity` in a Drain, and its counts of idle sessions and kept clients.
pub const GENTLE_DRAINS: u32 = 10;
/// Introduced the default passive check of UDP routes, the cause EndpointsEjected, and the NTP health check.
pub const UDP_EJECTION: u32 = 10;
/// Introduced the sharing of addresses by the allocator, and the addresses of deleted Gateways in the history.
pub const SHARED_ADDRESSES: u32 = 10;
/// Introduced `endpoints: DirectReturn` in a KubernetesSource, the condition `guideway.dev/ClientAddressPreserved`, and Gateway API 1.7.
pub const KUBERNETES_DIRECT_RETURN: u32 = 10;
/// Introduced the role `maintainer`.
pub const MAINTAINER: u32 = 10;
/// Introduced OIDCProviders.
pub const SINGLE_SIGN_ON: u32 = 8;
/// Introduced `singleWriter` in a Backend, the Galera health check, and the exclusion of endpoints that a quorum has not elected.
pub const SINGLE_WRITER: u32 = 9;
/// Introduced ResourceQuotas and ExposurePolicies.
pub const TENANCY: u32 = 7;
/// Introduced restrictions on endpoints, forwarding modes and address sharing, the address quota, and allocation within
/// ExposurePolicies.
pub const TENANT_ISOLATION: u32 = 8;
