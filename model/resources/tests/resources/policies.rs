//! ClientTrafficPolicy and BackendTrafficPolicy.

mod invalid;

use std::sync::Arc;
use std::time::Duration;

use guideway_resources::resource::ForwardingMode;
use guideway_resources::settings::{
    Affinity, AffinityKind, Amplification, BackendSettings, ClientPrefix, ClientSettings, ClusterGuard, DatagramBounds,
    GuardSettings, Keepalive, LimitScope, ProxyIn, ProxyOut, ProxyVersion, Rate, Refusal, Replication, UdpSettings,
};
use guideway_resources::{Kind, Object};

use crate::{accept, decode, object, reject};

const GATEWAY: &str = "{group: gateway.networking.k8s.io, kind: Gateway, name: edge}";
const SERVICE: &str = "{group: '', kind: Service, name: db}";
const CLUSTER_GUARD: ClusterGuard = ClusterGuard {
    connections: Some(500),
    connections_per_client: Some(20),
    connections_per_route: Some(300),
    rate: None,
    rate_per_client: None,
};

fn client(fields: &str) -> String {
    format!("spec: {{targetRefs: [{GATEWAY}], {fields}}}")
}

fn backend(fields: &str) -> String {
    format!("spec: {{targetRefs: [{SERVICE}], {fields}}}")
}

#[test]
fn client_policy_fields_reach_data_plane() {
    let body = client(
        "timeout: {tls: {handshakeTimeout: 2s}, tcp: {idleTimeout: 1h30m, userTimeout: 30s}},
         proxyProtocol: {optional: true, trustedCIDRs: [10.0.0.7, '2001:db8::/32'], timeout: 2s, maxHeaderBytes: 232},
         connection: {connectionLimit: {maxConnectionDuration: 24h, value: 500, perClient: 20, perRoute: 300, scope: Cluster},
                      rateLimit: {listener: {connections: 1000}, client: {connections: 30, unit: Minute, burst: 5}}},
         client: {ipv4PrefixLength: 24}, refusalAction: Drop,
         authorization: {defaultAction: Allow, rules: [
           {name: strangers, action: Deny, principal: {clientCIDRs: [10.0.0.0/8, '2001:db8::/32']}},
           {action: Allow, principal: {clientCIDRs: [10.1.2.3]}}]},
         tcpKeepalive: {probes: 3, idleTime: 1m, interval: 10s},
         udp: {maxFlows: 1000, maxFlowsPerClient: 10, rateLimit: {packetsPerSecond: 100, bytesPerSecond: 70000},
               amplification: {ratio: 5}}",
    );
    let Object::ClientTrafficPolicy(policy) = accept(Kind::ClientTrafficPolicy, &body) else {
        panic!("a ClientTrafficPolicy")
    };
    let expected = ClientSettings {
        refusals: ClientSettings::default().refusals,
        handshake_timeout: Some(Duration::from_secs(2)),
        tcp_idle_timeout: Some(Duration::from_secs(5400)),
        max_connection_duration: Some(Duration::from_secs(86_400)),
        keepalive: Some(Keepalive {
            idle: Some(Duration::from_secs(60)),
            interval: Some(Duration::from_secs(10)),
            probes: Some(3),
        }),
        user_timeout: Some(Duration::from_secs(30)),
        max_flows: Some(1000),
        max_flows_per_client: Some(10),
        proxy: Some(Arc::new(ProxyIn {
            optional: true,
            ignores_untrusted: false,
            trusted: ["10.0.0.7/32", "2001:db8::/32"]
                .map(|one| one.parse().expect("a network"))
                .into(),
            timeout: Duration::from_secs(2),
            max_header_bytes: 232,
        })),
        clients: None,
        guard: GuardSettings {
            sources: policy.spec.settings().guard.sources,
            refusal: Refusal::Drop,
            client: ClientPrefix { v4: 24, v6: 64 },
            connections: Some(500),
            connections_per_client: Some(20),
            connections_per_route: Some(300),
            rate: rate(1000, 1, 1000),
            rate_per_client: rate(30, 60, 5),
            datagrams: DatagramBounds {
                packets: rate(100, 1, 100),
                bytes: rate(70_000, 1, 70_000),
                amplification: Some(Amplification {
                    ratio: 5,
                    proved_after: 0,
                }),
            },
            cluster: CLUSTER_GUARD,
        },
        ..ClientSettings::default()
    };
    assert_eq!(policy.spec.settings(), expected);
    let sources = expected.guard.sources.expect("a filter");
    let admitted = ["10.0.0.1", "10.1.2.3", "10.1.2.4", "192.0.2.1", "2001:db8::1", "::1"]
        .map(|client| sources.admits(client.parse().expect("an address")));
    assert_eq!(admitted, [false, true, false, true, false, true]);
}

#[test]
fn an_authorization_without_rules_is_accepted_as_the_api_returns_it() {
    let kind = Kind::ClientTrafficPolicy;
    let stored = accept(kind, &client("authorization: {defaultAction: Allow}"));
    assert_eq!(decode(kind, stored.encode(kind.info().version)).ok(), Some(stored));
}

#[test]
fn empty_client_policy_has_default_settings() {
    let Object::ClientTrafficPolicy(empty) = accept(Kind::ClientTrafficPolicy, &client("")) else {
        panic!("a ClientTrafficPolicy")
    };
    assert_eq!(empty.spec.settings(), ClientSettings::default());
}

fn rate(amount: u64, seconds: u64, burst: u64) -> Option<Rate> {
    Some(Rate {
        amount,
        period: Duration::from_secs(seconds),
        burst,
    })
}

#[test]
fn acl_round_trips_up_to_cidr_limit() {
    let networks = |count: u32| -> Vec<String> {
        let network = |number: u32| format!("{}/32", std::net::Ipv4Addr::from_bits(0x0a00_0000 + 2 * number));
        (0..count).map(network).collect()
    };
    let body = |count| {
        let mut body = object(Kind::ClientTrafficPolicy, &client("connection: {}"));
        let rules = [networks(count / 2), networks(count).split_off(count as usize / 2)]
            .map(|cidrs| serde_json::json!({"action": "Deny", "principal": {"clientCIDRs": cidrs}}));
        body["spec"]["authorization"] = serde_json::json!({"defaultAction": "Allow", "rules": rules});
        body
    };
    let whole = body(100_000);
    assert!(whole.to_string().len() < 3 << 20, "exceeds the API's body limit");
    let object = decode(Kind::ClientTrafficPolicy, whole.clone()).expect("exactly at the limit");
    assert_eq!(
        object.encode("v1alpha1")["spec"]["authorization"],
        whole["spec"]["authorization"]
    );
    let Object::ClientTrafficPolicy(policy) = object else {
        panic!("a ClientTrafficPolicy")
    };
    let sources = policy.spec.settings().guard.sources.expect("a filter");
    for number in [0, 1, 99_999, 199_998, 199_999, 200_000] {
        let client = std::net::Ipv4Addr::from_bits(0x0a00_0000 + number);
        assert_eq!(
            sources.admits(client.into()),
            number % 2 == 1 || number > 199_998,
            "{client}"
        );
    }
    let causes = decode(Kind::ClientTrafficPolicy, body(100_001)).expect_err("one too many");
    assert_eq!(causes[0].field, "spec.authorization.rules");
    assert_eq!(causes[0].message, "100001 entries: must be at most 100000");
}

#[test]
fn backend_policy_fields_reach_data_plane() {
    let body = backend(
        "timeout: {tcp: {connectTimeout: 500ms, firstByteTimeout: 5s, idleTimeout: 2h, writeStallTimeout: 20s,
                         userTimeout: 10s, clientFinTimeout: 0s, endpointFinTimeout: 3s}},
         tcpKeepalive: {}, udp: {idleTimeout: 5s, mode: TwoWay, expectedReplies: 1},
         proxyProtocol: {version: V1, udp: EachDatagram, checksum: true},
         circuitBreaker: {perEndpoint: {maxConnections: 50}, maxPendingRequests: 7, queueTimeout: 1m, scope: Cluster}",
    );
    let Object::BackendTrafficPolicy(policy) = accept(Kind::BackendTrafficPolicy, &body) else {
        panic!("a BackendTrafficPolicy")
    };
    let expected = BackendSettings {
        refusals: BackendSettings::default().refusals,
        is_translated_by_endpoint: false,
        retry_timeout: None,
        connect_timeout: Some(Duration::from_millis(500)),
        first_byte_timeout: Some(Duration::from_secs(5)),
        tcp_idle_timeout: Some(Duration::from_secs(7200)),
        write_stall_timeout: Some(Duration::from_secs(20)),
        keepalive: Some(Keepalive::default()),
        user_timeout: Some(Duration::from_secs(10)),
        proxy: Some(ProxyOut {
            version: ProxyVersion::V1,
            each_datagram: true,
            checksum: true,
        }),
        max_connections: Some(50),
        max_connections_scope: LimitScope::Cluster,
        max_waiting: 7,
        queue_timeout: Some(Duration::from_secs(60)),
        client_fin_timeout: Some(Duration::ZERO),
        endpoint_fin_timeout: Some(Duration::from_secs(3)),
        forwarding: ForwardingMode::Proxy,
        preserves_client_address: false,
        udp: UdpSettings {
            idle_timeout: Some(Duration::from_secs(5)),
            one_way: false,
            expected_replies: Some(1),
        },
    };
    assert_eq!(policy.spec.settings(), expected);
    let Object::BackendTrafficPolicy(one_way) = accept(Kind::BackendTrafficPolicy, &backend("udp: {mode: OneWay}"))
    else {
        panic!("a BackendTrafficPolicy")
    };
    assert!(one_way.spec.settings().udp.one_way);
    let breaker = "circuitBreaker: {perEndpoint: {maxConnections: 1}}";
    let Object::BackendTrafficPolicy(limited) = accept(Kind::BackendTrafficPolicy, &backend(breaker)) else {
        panic!("a BackendTrafficPolicy")
    };
    let settings = limited.spec.settings();
    assert_eq!((settings.max_connections, settings.max_waiting), (Some(1), 1024));
}

#[test]
fn proxy_protocol_has_defaults_and_rules() {
    let Object::ClientTrafficPolicy(policy) = accept(
        Kind::ClientTrafficPolicy,
        &client("proxyProtocol: {trustedCIDRs: [10.0.0.0/8]}"),
    ) else {
        panic!("a ClientTrafficPolicy")
    };
    let proxy = policy.spec.settings().proxy.expect("proxyProtocol is set");
    assert!(!proxy.optional);
    assert_eq!((proxy.timeout, proxy.max_header_bytes), (Duration::from_secs(5), 1024));
    assert!(proxy.trusts("::ffff:10.1.2.3".parse().expect("an address")));
    assert!(!proxy.trusts("11.0.0.1".parse().expect("an address")));
    for (fields, path) in [
        ("proxyProtocol: {}", "spec.proxyProtocol.trustedCIDRs"),
        ("proxyProtocol: {trustedCIDRs: []}", "spec.proxyProtocol.trustedCIDRs"),
        (
            "proxyProtocol: {trustedCIDRs: [10.0.0.0/33]}",
            "spec.proxyProtocol.trustedCIDRs[0]",
        ),
        (
            "proxyProtocol: {trustedCIDRs: [10.0.0.1], timeout: 2h}",
            "spec.proxyProtocol.timeout",
        ),
        (
            "proxyProtocol: {trustedCIDRs: [10.0.0.1], maxHeaderBytes: 10}",
            "spec.proxyProtocol.maxHeaderBytes",
        ),
    ] {
        reject(Kind::ClientTrafficPolicy, &client(fields), &[(path, "")]);
    }
    let of_udp = "spec: {targetRefs: [{group: gateway.networking.k8s.io, kind: UDPRoute, name: dns}],
                         proxyProtocol: {version: V1}}";
    reject(
        Kind::BackendTrafficPolicy,
        of_udp,
        &[("spec.proxyProtocol.version", "use V2")],
    );
}

#[test]
fn affinity_has_defaults() {
    let affinity = |fields: &str| match accept(Kind::BackendTrafficPolicy, &backend(fields)) {
        Object::BackendTrafficPolicy(policy) => policy.spec.affinity.clone().unwrap_or_default().settings(),
        other => panic!("{other:?}"),
    };
    assert_eq!(affinity(""), Affinity::default());
    let client = |v4_prefix, v6_prefix, seconds| AffinityKind::ClientIp {
        v4_prefix,
        v6_prefix,
        timeout: Duration::from_secs(seconds),
    };
    let found = affinity("affinity: {type: ClientIP}");
    assert_eq!(found.kind, client(32, 64, 10_800));
    assert_eq!(found.replication, Replication::OnChange);
    let found = affinity(
        "affinity: {type: ClientIP, replication: Always,
                    clientIP: {ipv4PrefixLength: 24, ipv6PrefixLength: 48, timeout: 10m}}",
    );
    assert_eq!(found.kind, client(24, 48, 600));
    assert_eq!(found.replication, Replication::Always);
}

#[test]
fn durations_keep_their_original_text() {
    let object = accept(Kind::BackendTrafficPolicy, &backend("udp: {idleTimeout: 90s}"));
    let json = object.encode("v1alpha1");
    assert_eq!(json["spec"]["udp"]["idleTimeout"], "90s");
    assert!(json["spec"].get("timeout").is_none() && json["spec"].get("tcpKeepalive").is_none());
}

#[test]
fn target_kinds_are_validated() {
    let with = |kind: Kind, target: &str| object(kind, &format!("spec: {{targetRefs: [{target}]}}"));
    let route = |kind: &str| format!("{{group: gateway.networking.k8s.io, kind: {kind}, name: a}}");
    for target in [
        route("Gateway"),
        route("ListenerSet"),
        GATEWAY.replace('}', ", sectionName: dns}"),
    ] {
        decode(Kind::ClientTrafficPolicy, with(Kind::ClientTrafficPolicy, &target)).expect(&target);
    }
    for target in [
        route("TCPRoute"),
        route("UDPRoute"),
        route("TLSRoute"),
        SERVICE.to_owned(),
        SERVICE.replace('}', ", sectionName: dns}"),
        "{group: guideway.dev, kind: Backend, name: b}".to_owned(),
    ] {
        decode(Kind::BackendTrafficPolicy, with(Kind::BackendTrafficPolicy, &target)).expect(&target);
    }
    for (kind, target, field, message) in [
        (
            Kind::ClientTrafficPolicy,
            SERVICE.to_owned(),
            "spec.targetRefs[0]",
            "\"Service\": must be one of Gateway.gateway.networking.k8s.io, ListenerSet.gateway.networking.k8s.io",
        ),
        (
            Kind::BackendTrafficPolicy,
            GATEWAY.to_owned(),
            "spec.targetRefs[0]",
            "\"Gateway.gateway.networking.k8s.io\": must be one of TCPRoute.gateway.networking.k8s.io, ",
        ),
        (
            Kind::BackendTrafficPolicy,
            "{group: apps, kind: Service, name: b}".to_owned(),
            "spec.targetRefs[0]",
            "\"Service.apps\": must be one of",
        ),
        (
            Kind::BackendTrafficPolicy,
            route("TCPRoute").replace('}', ", sectionName: a}"),
            "spec.targetRefs[0].sectionName",
            "must only be set for a Service, where it names a port",
        ),
        (
            Kind::BackendTrafficPolicy,
            "{kind: Service, name: b}".to_owned(),
            "spec.targetRefs[0].group",
            "must be set",
        ),
    ] {
        reject(kind, &format!("spec: {{targetRefs: [{target}]}}"), &[(field, message)]);
    }
    reject(
        Kind::ClientTrafficPolicy,
        "spec: {targetRefs: []}",
        &[("spec.targetRefs", "0 entries: must be at least 1")],
    );
}

#[test]
fn repeated_targets_need_distinct_sections() {
    const SPECIFIED: &str =
        "sectionName must be specified when targetRefs includes 2 or more references to the same target";
    const UNIQUE: &str = "sectionName must be unique when targetRefs includes 2 or more references to the same target";
    let section = |name: &str| SERVICE.replace('}', &format!(", sectionName: {name}}}"));
    let validation = "validation: {hostname: a.example.com, wellKnownCACertificates: System}";
    for (targets, message) in [
        (format!("{SERVICE}, {}", section("a")), Some(SPECIFIED)),
        (format!("{SERVICE}, {SERVICE}"), Some(UNIQUE)),
        (format!("{}, {}", section("a"), section("a")), Some(UNIQUE)),
        (format!("{}, {}", section("a"), section("b")), None),
        (format!("{SERVICE}, {{group: '', kind: Service, name: other}}"), None),
    ] {
        for (kind, rest) in [(Kind::BackendTrafficPolicy, ""), (Kind::BackendTlsPolicy, validation)] {
            let body = format!("spec: {{targetRefs: [{targets}], {rest}}}");
            match message {
                Some(message) => reject(kind, &body, &[("spec.targetRefs", message)]),
                None => {
                    let policy = accept(kind, &body);
                    assert_eq!(policy.as_policy().expect("a policy").targets.len(), 2);
                }
            }
        }
    }
}
