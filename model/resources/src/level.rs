//! The cluster levels, and the versions of the stored formats at each.
//!
//! A binary serves at [`CURRENT`] and at [`PREVIOUS`]. It only replays the stored logs of the levels before, so the names of these appear in
//! `State::apply` and in what it calls, and nowhere else.

/// The highest level that this code can apply. A new cluster starts at it; an upgraded one reaches it by `Command::Finalize`.
pub const CURRENT: u32 = 13;
/// The level of the last release, and the lowest that is served.
pub const PREVIOUS: u32 = CURRENT - 1;
/// The level of the first release.
pub const OLDEST: u32 = 6;

/// The first version of Guideway with a level, and the format versions that it writes. Older binaries refuse higher numbers.
#[derive(Clone, Copy, Debug)]
pub struct Release {
    /// The version of Guideway.
    pub version: &'static str,
    /// The version of a log entry.
    pub log: u8,
    /// The version of a snapshot.
    pub snapshot: u32,
    /// The version of a backup.
    pub backup: u32,
    /// The version of `identity.json`.
    pub identity: u32,
}

/// The release of a level. A state without a cluster has level 0, and the formats of the first release.
#[rustfmt::skip]
pub const fn release(level: u32) -> Release {
    match level {
        ..=6 => Release { version: "0.1.0", log: 1, snapshot: 3, backup: 1, identity: 1 },
        7 => Release { version: "0.2.0", log: 2, snapshot: 4, backup: 2, identity: 2 },
        8 => Release { version: "0.3.0", log: 3, snapshot: 5, backup: 3, identity: 3 },
        9 => Release { version: "0.4.0", log: 4, snapshot: 6, backup: 4, identity: 4 },
        10 => Release { version: "0.5.0", log: 5, snapshot: 7, backup: 5, identity: 5 },
        11 => Release { version: "0.6.0", log: 6, snapshot: 8, backup: 6, identity: 6 },
        12 => Release { version: "0.7.0", log: 7, snapshot: 9, backup: 7, identity: 7 },
        13.. => Release { version: "0.8.0", log: 8, snapshot: 10, backup: 8, identity: 8 },
    }
}

/// Introduced the Endpoints kind, and enforcement of settings that level 6 only stored.
pub const ENFORCED_SETTINGS: u32 = 7;
/// Introduced IPAddressPools and Services of type LoadBalancer.
pub const FLOATING_ADDRESSES: u32 = 7;
/// Introduced KubernetesSources.
pub const KUBERNETES_SOURCES: u32 = 7;
/// Introduced the role `system:monitoring`.
pub const MONITORING: u32 = 7;
/// Introduced ResourceQuotas and ExposurePolicies.
pub const TENANCY: u32 = 7;

/// Introduced ACMEIssuers and ACMECertificates.
pub const ACME: u32 = 8;
/// Introduced the forwarding mode Auto, and NAT from a listener's own address.
pub const AUTO_FORWARDING: u32 = 8;
/// Introduced Bans.
pub const BANS: u32 = 8;
/// Introduced `withdrawWhenDown` in an IPAddressPool, and the BGP daemon's state in address reports.
pub const BGP_STATE: u32 = 8;
/// Introduced health checks over TLS, with steps, Secrets, gRPC, agents and per-endpoint settings, and endpoints from SRV
/// records and ExternalName Services.
pub const EXTENDED_CHECKS: u32 = 8;
/// Introduced last good versions of Secrets and ConfigMaps.
pub const LAST_GOOD: u32 = 8;
/// Introduced MetalLB's annotations, reclaiming of previous addresses, the condition `guideway.dev/Healthy` of a Service, and
/// `servicesWithoutClass` and `disconnect` in a KubernetesSource.
pub const METALLB_MIGRATION: u32 = 8;
/// Introduced QUIC listeners, QUIC affinity, the QUIC health check, and replication of proxied UDP flows.
pub const QUIC: u32 = 8;
/// Introduced Rebalances.
pub const REBALANCES: u32 = 8;
/// Introduced OIDCProviders.
pub(crate) const SINGLE_SIGN_ON: u32 = 8;
/// Introduced restrictions on endpoints, forwarding modes and address sharing, the address quota, and allocation within
/// ExposurePolicies.
pub const TENANT_ISOLATION: u32 = 8;

/// The cluster level from which a forwarded range may have more than 10 000 ports, and mode Auto counts as forwarded.
pub const LONG_PORT_RANGES: u32 = 9;
/// Introduced move reports, the cause PortBlocked, and conditions that account for health checks, address families and routes that the
/// nodes have not evaluated yet.
pub const REPORTS: u32 = 9;
/// Introduced `singleWriter` in a Backend, the Galera health check, and the exclusion of endpoints that a quorum has not elected.
pub const SINGLE_WRITER: u32 = 9;
/// From this level on, a client-IP key has one pin, which changes by compare-and-set.
pub const VERSIONED_PINS: u32 = 9;

/// Introduced `closeIdleAfter` and `affinity` in a Drain, and its counts of idle sessions and kept clients.
pub const GENTLE_DRAINS: u32 = 10;
/// Introduced `endpoints: DirectReturn` in a KubernetesSource, the condition `guideway.dev/ClientAddressPreserved`, and Gateway API 1.7.
pub const KUBERNETES_DIRECT_RETURN: u32 = 10;
/// Introduced the role `maintainer`.
pub const MAINTAINER: u32 = 10;
/// Introduced the sharing of addresses by the allocator, and the addresses of deleted Gateways in the history.
pub const SHARED_ADDRESSES: u32 = 10;
/// Introduced the default passive check of UDP routes, the cause EndpointsEjected, and the NTP health check.
pub const UDP_EJECTION: u32 = 10;
/// Introduced one writer for all Backends that share a server, leases that outlive their Backend, switchovers that ignore the wall clock,
/// the election of writers by the nodes that reach them, and `tls` in a Galera check.
pub const WRITER_GROUPS: u32 = 10;

/// From this level on, traffic policies add up. Before it, the most specific policy applied alone.
pub const INHERITANCE: u32 = 11;

/// From this level on, a Drain whose target does not exist is refused unless it is forced.
pub const DRAIN_TARGETS: u32 = 11;

/// From this level on, a revision that deletes a Gateway also records the Bans that go with it.
pub const BANS_OF_SERVICES: u32 = 11;

/// From this level on, a Backend whose endpoints are all down refuses clients, probes are gentler and more patient, and the database
/// checks log in. A new endpoint's first result is recorded.
pub const SAFE_CHECKS: u32 = 11;

/// From this level on, the DNS names of an editor lead to no loopback address, and a blocked port does not hide why a route is proxied.
pub const CLOSED_BY_DEFAULT: u32 = 11;

/// From this level on, a pending `SurvivesNodeLoss` says what the node waits for.
pub const PENDING_DETAILS: u32 = 11;

/// From this level on, a mirrored Service with `sessionAffinity: ClientIP` reports whether kube-proxy sees its clients.
pub const KUBE_PROXY_AFFINITY: u32 = 11;

/// Introduced the names of servers, their Drains, and the permission for those.
pub const SERVERS: u32 = 11;

/// Neither a new user of a floating address nor the Drain of an endpoint derives the status of the other users again.
pub const INDEPENDENT_USERS: u32 = 11;

/// Messages name commands and flags in words that suit the command line, REST and the dashboard alike.
pub const COMMANDS_IN_MESSAGES: u32 = 11;

/// From this level on, votes say that a server is full, the SMTP and MQTT checks are probes of their own, and a Redis check fails if
/// its user may not run `PING`.
pub const FULL_SERVERS: u32 = 12;

/// Introduced stored ExposedServices, which own their parts.
pub const STORED_SERVICES: u32 = 12;

/// Introduced changes that are checked at their commit. From this level on, Drains, API tokens and their role bindings make no revision.
pub const CHECKED_CHANGES: u32 = 12;

/// Introduced listeners that route by `Host`, one address for the sites of a namespace, and the settings that belong to a shared port.
pub const SHARED_SITES: u32 = 12;

/// From this level on, no PEM block of a ConfigMap is skipped.
pub const WHOLE_PEM_FILES: u32 = 12;

/// From this level on, an ExposurePolicy also applies to the probes of health checks that are older than it.
pub const FILTERED_PROBES: u32 = 12;

/// From this level on, thousands of light endpoints together get their share of a table.
pub const EXACT_SHARES: u32 = 12;

/// From this level on, a hook's epoch keeps rising when its address is released and used again.
pub const RISING_HOOK_EPOCHS: u32 = 12;

/// From this level on, the condition of a Drain counts one session in the singular.
pub const SINGULAR_SESSION: u32 = 12;

/// From this level on, a part of an ExposedService changes only with its service, and the history does not hold it. The built-in roles
/// name `exposedservices`, and a part may have a qualified name.
pub const READ_ONLY_PARTS: u32 = 13;

/// Introduced `Command::Expect`, by which a change depends on objects that it does not write.
pub const EXPECTED_VERSIONS: u32 = 13;
