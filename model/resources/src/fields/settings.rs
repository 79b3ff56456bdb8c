//! The fields of Backends and of the two traffic policies. Each row has a field's path, the cluster level that introduced it, the
//! forwarding modes in which it works, and its default.

use serde_json::Value;

use super::{Found, Modes, REQUIRED, Raise, Row, Transport, select, setting};

const ALL: Modes = Modes::All;
const PROXY_FOR_TCP: Modes = Modes::Proxy(Transport::Tcp);
const PROXY_FOR_UDP: Modes = Modes::Proxy(Transport::Udp);
const REPLIES_OF_TCP: Modes = Modes::NeedsReplies(Transport::Tcp);
const REPLIES_OF_UDP: Modes = Modes::NeedsReplies(Transport::Udp);
const ACCEPT_LIMITS: Modes = Modes::Depends("the proxy only, with a rate or beside connectionLimit.value");
const FIRST_BYTES: Modes = Modes::Depends("not DirectReturn");
const ONE_SCOPE: Modes = Modes::Depends("the proxy only, if the scopes of circuitBreaker and LeastConnections differ");
const PASSIVE: Modes = Modes::Depends("over UDP, not DirectReturn");
const TERMINATION: Modes = Modes::Depends("the proxy only, which terminates TLS");

const BY_PROTOCOL: &str = "Gets a warning if no targeted listener has the protocol that it is for.";
const NO_ACTIVE_CHECK: &str = "needs an active health check; add one here, unless a BackendTrafficPolicy has it";
const NO_CHECK: &str = "has no effect without an active, passive or agent check";
const ON_TLS_PORTS: &str = "On a TLS port, only the limits that all of its listeners have apply.";
const UNSERVED_RANGE: &str = "If the range cannot be served, the policy's `Accepted` condition says why.";
const VOTERS: &str =
    "A route gets a warning if it lacks the voters' backendRef, or if they have no active health check.";

#[rustfmt::skip]
pub(super) const BACKEND: &[Row] = &[
    setting("endpoints[].ip", 6, ALL, "none"),
    setting("endpoints[].hostname", 6, ALL, "none"),
    setting("endpoints[].srv.name", 8, ALL, REQUIRED),
    setting("endpoints[].srv.priority", 8, ALL, "Standby"),
    setting("endpoints[].port", 6, ALL, "none"),
    setting("endpoints[].weight", 6, ALL, "1"),
    setting("endpoints[].zone", 6, ALL, "none").warns(|_| true, "has no effect, because every node balances over every endpoint"),
    setting("endpoints[].backup", 7, ALL, "false"),
    setting("endpoints[].healthCheck", 8, ALL, "none"),
    setting("endpoints[].healthCheck.port", 8, ALL, "the check's").warns(|found| active(found).is_null(), NO_ACTIVE_CHECK),
    setting("endpoints[].healthCheck.ip", 8, ALL, "the check's").warns(|found| active(found).is_null(), NO_ACTIVE_CHECK),
    setting("endpoints[].healthCheck.tlsHostname", 8, ALL, "the check's")
        .warns(|found| active(found)["tls"].is_null() && active(found)["type"] != "TLS",
            "needs a health check that uses TLS; add one here, unless a BackendTrafficPolicy has it"),
    setting("endpoints[].healthCheck.expectedMD5", 9, ALL, "the check's")
        .warns(|found| active(found)["type"] != "HTTP", "needs an HTTP health check; add one here, unless a BackendTrafficPolicy has it"),
    setting("endpoints[].healthCheck.agentPort", 8, ALL, "the agent's")
        .warns(|found| found.object["spec"]["healthCheck"]["agent"].is_null(),
            "needs an agent check; add one here, unless a BackendTrafficPolicy has it"),
    setting("endpoints[].healthCheck.disabled", 8, ALL, "false").warns(|found| active(found).is_null(), NO_ACTIVE_CHECK),
    setting("endpoints[].healthCheck.passive", 9, PASSIVE, "none"),
    setting("endpoints[].healthCheck.passive.consecutiveLocalOriginFailures", 9, PASSIVE, "5"),
    setting("endpoints[].healthCheck.passive.failurePercentageThreshold", 9, PASSIVE, "off"),
    setting("endpoints[].healthCheck.passive.interval", 9, PASSIVE, "3s"),
    setting("endpoints[].healthCheck.passive.baseEjectionTime", 9, PASSIVE, "30s"),
    setting("endpoints[].healthCheck.passive.maxEjectionTime", 9, PASSIVE, "300s, or baseEjectionTime if that is longer"),
    setting("endpoints[].healthCheck.passive.maxEjectionPercent", 9, PASSIVE, "50"),
    setting("endpoints[].healthCheck.passive.ignoreResets", 9, PASSIVE, "false"),
    setting("endpoints[].quorum.backend", 8, ALL, REQUIRED).noted(VOTERS),
    setting("endpoints[].quorum.minUp", 8, ALL, REQUIRED).noted(VOTERS),
    setting("endpoints[].maxConnections", 9, ALL, "the policy's"),
    setting("endpoints[].preferredFamily", 9, ALL, "none"),
    setting("standby", 7, ALL, "none").warns(|found| !has_reserve(found), "has no effect without an endpoint that has backup: true"),
    setting("standby.mode", 7, ALL, "All"),
    setting("standby.failback", 7, ALL, "Keep")
        .warns(|found| found.value == "Close" && active(found).is_null(),
            "Close needs an active health check to close sessions; add one here, unless a BackendTrafficPolicy has it"),
    setting("standby.overflow", 8, Modes::Depends("over TCP, the proxy only"), "false")
        .noted("Applies to proxied TCP and TLS connections under a circuitBreaker, and not while a quorum elects an endpoint."),
    setting("singleWriter", 9, ALL, "none"),
    setting("singleWriter.leaseDuration", 9, ALL, "3s"),
    setting("singleWriter.holdNewSessions", 9, ALL, "10s"),
];

#[rustfmt::skip]
pub(super) const HEALTH_CHECK: &[Row] = &[
    setting("active.type", 6, ALL, "TCP").values(&[("GRPC", 8), ("QUIC", 8), ("Galera", 9), ("NTP", 10)]),
    setting("active.interval", 6, ALL, "500ms"),
    setting("active.retryInterval", 8, ALL, "a fifth of the interval"),
    setting("active.unhealthyInterval", 8, ALL, "the interval"),
    setting("active.initialState", 8, ALL, "Up"),
    setting("active.proxyProtocol", 8, ALL, "that of sessions, and none if the probe has another address or port"),
    setting("active.timeout", 6, ALL, "the interval"),
    setting("active.connectTimeout", 9, ALL, "part of timeout"),
    setting("active.unhealthyThreshold", 6, ALL, "3"),
    setting("active.healthyThreshold", 6, ALL, "2"),
    setting("active.overrides.port", 6, ALL, "the endpoint's"),
    setting("active.overrides.ip", 6, ALL, "the endpoint's"),
    setting("active.http.path", 6, ALL, "/"),
    setting("active.http.method", 6, ALL, "GET"),
    setting("active.http.hostname", 6, ALL, "the probed address"),
    setting("active.http.expectedStatuses", 6, ALL, "200, unless there are expectedStatusRanges"),
    setting("active.http.expectedResponse.type", 6, ALL, "Text"),
    setting("active.http.expectedResponse.text", 6, ALL, "none"),
    setting("active.http.expectedResponse.binary", 6, ALL, "none"),
    setting("active.http.expectedStatusRanges[].min", 8, ALL, REQUIRED),
    setting("active.http.expectedStatusRanges[].max", 8, ALL, REQUIRED),
    setting("active.http.expect[].text", 8, ALL, "none"),
    setting("active.http.expect[].binary", 8, ALL, "none"),
    setting("active.http.expect[].regex", 8, ALL, "none"),
    setting("active.http.expect[].invert", 8, ALL, "false"),
    setting("active.http.expectedMD5", 8, ALL, "none"),
    setting("active.http.headers[].name", 8, ALL, REQUIRED),
    setting("active.http.headers[].value", 8, ALL, "none"),
    setting("active.http.headers[].secretKeyRef.name", 8, ALL, REQUIRED),
    setting("active.http.headers[].secretKeyRef.key", 8, ALL, REQUIRED),
    setting("active.http.body.text", 8, ALL, "none"),
    setting("active.http.body.binary", 8, ALL, "none"),
    setting("active.http.body.secretKeyRef.name", 8, ALL, REQUIRED),
    setting("active.http.body.secretKeyRef.key", 8, ALL, REQUIRED),
    setting("active.tcp.send.type", 6, ALL, "Text"),
    setting("active.tcp.send.text", 6, ALL, "none"),
    setting("active.tcp.send.binary", 6, ALL, "none"),
    setting("active.tcp.receive.type", 6, ALL, "Text"),
    setting("active.tcp.receive.text", 6, ALL, "none"),
    setting("active.tcp.receive.binary", 6, ALL, "none"),
    setting("active.tcp.steps[].connect.port", 8, ALL, "the probed port"),
    setting("active.tcp.steps[].connect.tls", 8, ALL, "whether the check has tls"),
    setting("active.tcp.steps[].send.text", 8, ALL, "none"),
    setting("active.tcp.steps[].send.binary", 8, ALL, "none"),
    setting("active.tcp.steps[].send.secretKeyRef.name", 8, ALL, REQUIRED),
    setting("active.tcp.steps[].send.secretKeyRef.key", 8, ALL, REQUIRED),
    setting("active.tcp.steps[].expect.text", 8, ALL, "none"),
    setting("active.tcp.steps[].expect.binary", 8, ALL, "none"),
    setting("active.tcp.steps[].expect.regex", 8, ALL, "none"),
    setting("active.tcp.steps[].expect.invert", 8, ALL, "false"),
    setting("active.udp.send.type", 6, ALL, "Text"),
    setting("active.udp.send.text", 6, ALL, "none"),
    setting("active.udp.send.binary", 6, ALL, "none"),
    setting("active.udp.receive.type", 6, ALL, "Text"),
    setting("active.udp.receive.text", 6, ALL, "none"),
    setting("active.udp.receive.binary", 6, ALL, "none"),
    setting("active.tls", 6, ALL, "none")
        .raised(&[Raise(|found| found.parent["type"] != "TLS", 8), Raise(|found| found.parent["type"] == "Galera", 10)]),
    setting("active.tls.hostname", 6, ALL, "none"),
    setting("active.tls.caCertificates", 6, ALL, "none"),
    setting("active.tls.wellKnownCACertificates", 6, ALL, "none"),
    setting("active.tls.clientCertificateRef.name", 8, ALL, REQUIRED),
    setting("active.dns.name", 6, ALL, "the root"),
    setting("active.grpc", 8, ALL, "none"),
    setting("active.grpc.service", 8, ALL, "the whole server"),
    setting("active.grpc.authority", 8, ALL, "tls.hostname, or else the probed address"),
    setting("passive.consecutiveLocalOriginFailures", 6, PASSIVE, "5"),
    setting("passive.failurePercentageThreshold", 6, PASSIVE, "off"),
    setting("passive.interval", 6, PASSIVE, "3s"),
    setting("passive.baseEjectionTime", 6, PASSIVE, "30s"),
    setting("passive.maxEjectionTime", 6, PASSIVE, "300s, or baseEjectionTime if that is longer"),
    setting("passive.maxEjectionPercent", 6, PASSIVE, "50"),
    setting("passive.ignoreResets", 9, PASSIVE, "false"),
    setting("agent.port", 8, ALL, REQUIRED),
    setting("agent.ip", 8, ALL, "the endpoint's"),
    setting("agent.interval", 8, ALL, "2s"),
    setting("agent.send", 8, ALL, "none"),
    setting("panicThreshold", 6, ALL, "all are used only when none is healthy").warns(has_no_check, NO_CHECK),
    setting("sessionsOnDown", 6, ALL, "Keep").warns(has_no_check, NO_CHECK),
    setting("slowStart.window", 6, ALL, REQUIRED),
];

#[rustfmt::skip]
pub(super) const CLIENT_TRAFFIC_POLICY: &[Row] = &[
    setting("timeout.tcp.idleTimeout", 6, ALL, "1h").noted(BY_PROTOCOL),
    setting("timeout.tcp.userTimeout", 6, PROXY_FOR_TCP, "the kernel's").noted(BY_PROTOCOL),
    setting("timeout.tls.handshakeTimeout", 6, FIRST_BYTES, "15s").noted(BY_PROTOCOL),
    setting("authorization.defaultAction", 6, ALL, "Deny"),
    setting("authorization.rules[].name", 6, ALL, "none").noted("Identifies the rule to people and tools."),
    setting("authorization.rules[].action", 6, ALL, REQUIRED),
    setting("authorization.rules[].principal.clientCIDRs", 6, ALL, REQUIRED),
    setting("client.ipv4PrefixLength", 6, ALL, "32"),
    setting("client.ipv6PrefixLength", 6, ALL, "64"),
    setting("refusalAction", 6, ALL, "Reset"),
    setting("connection.connectionLimit.value", 6, ALL, "unlimited"),
    setting("connection.connectionLimit.perClient", 6, ALL, "unlimited"),
    setting("connection.connectionLimit.perRoute", 6, ALL, "unlimited"),
    setting("connection.connectionLimit.scope", 8, ALL, "Node"),
    setting("connection.connectionLimit.maxConnectionDuration", 6, ALL, "never"),
    setting("connection.rateLimit.listener.connections", 6, ALL, REQUIRED),
    setting("connection.rateLimit.listener.unit", 6, ALL, "Second"),
    setting("connection.rateLimit.listener.burst", 6, ALL, "connections"),
    setting("connection.rateLimit.client.connections", 6, ALL, REQUIRED),
    setting("connection.rateLimit.client.unit", 6, ALL, "Second"),
    setting("connection.rateLimit.client.burst", 6, ALL, "connections"),
    setting("connection.rateLimit.scope", 8, ALL, "Node"),
    setting("connection.acceptLimits[].name", 9, ACCEPT_LIMITS, REQUIRED).noted(ON_TLS_PORTS),
    setting("connection.acceptLimits[].connections", 9, ACCEPT_LIMITS, "unlimited").noted(ON_TLS_PORTS),
    setting("connection.acceptLimits[].connectionsPerSecond", 9, ACCEPT_LIMITS, "unlimited").noted(ON_TLS_PORTS),
    setting("tcpKeepalive", 6, PROXY_FOR_TCP, "none"),
    setting("tcpKeepalive.probes", 6, PROXY_FOR_TCP, "the kernel's, 9").noted(BY_PROTOCOL),
    setting("tcpKeepalive.idleTime", 6, PROXY_FOR_TCP, "the kernel's, 2h").noted(BY_PROTOCOL),
    setting("tcpKeepalive.interval", 6, PROXY_FOR_TCP, "the kernel's, 75s").noted(BY_PROTOCOL),
    setting("udp.maxFlows", 6, ALL, "data.udp_max_flows").noted(BY_PROTOCOL),
    setting("udp.maxFlowsPerClient", 6, ALL, "data.udp_max_flows_per_client").noted(BY_PROTOCOL),
    setting("udp.rateLimit.packetsPerSecond", 6, PROXY_FOR_UDP, "unlimited").noted(BY_PROTOCOL),
    setting("udp.rateLimit.bytesPerSecond", 6, PROXY_FOR_UDP, "unlimited").noted(BY_PROTOCOL),
    setting("udp.amplification", 6, PROXY_FOR_UDP, "none"),
    setting("udp.amplification.ratio", 6, PROXY_FOR_UDP, "3").noted(BY_PROTOCOL),
    setting("udp.amplification.provedAfterExchanges", 6, PROXY_FOR_UDP, "0").noted(BY_PROTOCOL),
    setting("proxyProtocol.optional", 6, FIRST_BYTES, "false").noted(BY_PROTOCOL),
    setting("proxyProtocol.trustedCIDRs", 6, FIRST_BYTES, REQUIRED).noted(BY_PROTOCOL),
    setting("proxyProtocol.ignoreUntrusted", 8, FIRST_BYTES, "false").noted(BY_PROTOCOL),
    setting("proxyProtocol.timeout", 6, FIRST_BYTES, "5s").noted(BY_PROTOCOL),
    setting("proxyProtocol.maxHeaderBytes", 6, FIRST_BYTES, "1024").noted(BY_PROTOCOL),
    setting("clientCertificate.optional", 6, TERMINATION, "false")
        .noted("If false, a listener that cannot verify certificates refuses every client."),
    setting("clientCertificate.caCertificateRefs[].group", 6, TERMINATION, REQUIRED),
    setting("clientCertificate.caCertificateRefs[].kind", 6, TERMINATION, REQUIRED),
    setting("clientCertificate.caCertificateRefs[].name", 6, TERMINATION, REQUIRED),
    setting("clientCertificate.caCertificateRefs[].namespace", 6, TERMINATION, "the policy's"),
    setting("clientCertificate.crlRefs[].group", 6, TERMINATION, REQUIRED),
    setting("clientCertificate.crlRefs[].kind", 6, TERMINATION, REQUIRED),
    setting("clientCertificate.crlRefs[].name", 6, TERMINATION, REQUIRED),
    setting("clientCertificate.crlRefs[].namespace", 6, TERMINATION, "the policy's"),
    setting("tls.alpnProtocols", 7, TERMINATION, "none").noted(BY_PROTOCOL),
    setting("tls.startTLS", 7, FIRST_BYTES, "none").noted(BY_PROTOCOL),
    setting("tls.plaintextHostname", 8, FIRST_BYTES, "they are refused").noted(BY_PROTOCOL),
    setting("tls.minVersion", 9, TERMINATION, "TLSv1.2").noted(BY_PROTOCOL),
    setting("tls.maxVersion", 9, TERMINATION, "TLSv1.3").noted(BY_PROTOCOL),
    setting("tls.ciphers", 9, TERMINATION, "all supported ciphers").noted(BY_PROTOCOL),
    setting("tls.ecdhCurves", 9, TERMINATION, "P-256, P-384, X25519 and X25519MLKEM768").noted(BY_PROTOCOL),
    setting("portRange.start", 7, ALL, REQUIRED).noted(UNSERVED_RANGE),
    setting("portRange.end", 7, ALL, REQUIRED).noted(UNSERVED_RANGE).raised(&[Raise(is_long_range, 9)]),
];

#[rustfmt::skip]
pub(super) const BACKEND_TRAFFIC_POLICY: &[Row] = &[
    setting("timeout", 6, ALL, "none").warns(|found| targets_only(found, "UDPRoute"), "has no effect on a UDPRoute"),
    setting("timeout.tcp.connectTimeout", 6, ALL, "data.connect_timeout"),
    setting("timeout.tcp.retryTimeout", 9, REPLIES_OF_TCP, "not at all"),
    setting("timeout.tcp.firstByteTimeout", 6, PROXY_FOR_TCP, "none"),
    setting("timeout.tcp.idleTimeout", 6, ALL, "the listener's"),
    setting("timeout.tcp.writeStallTimeout", 6, PROXY_FOR_TCP, "off"),
    setting("timeout.tcp.clientFinTimeout", 9, ALL, "idleTimeout"),
    setting("timeout.tcp.endpointFinTimeout", 9, ALL, "idleTimeout"),
    setting("timeout.tcp.userTimeout", 6, PROXY_FOR_TCP, "the kernel's"),
    setting("tcpKeepalive", 6, PROXY_FOR_TCP, "none").warns(|found| targets_only(found, "UDPRoute"), "has no effect on a UDPRoute"),
    setting("tcpKeepalive.probes", 6, PROXY_FOR_TCP, "the kernel's, 9"),
    setting("tcpKeepalive.idleTime", 6, PROXY_FOR_TCP, "the kernel's, 2h"),
    setting("tcpKeepalive.interval", 6, PROXY_FOR_TCP, "the kernel's, 75s"),
    setting("udp", 6, ALL, "none").warns(|found| targets_only(found, "TCPRoute"), "has no effect on a TCPRoute"),
    setting("udp.idleTimeout", 6, ALL, "60s"),
    setting("udp.mode", 6, ALL, "TwoWay"),
    setting("udp.expectedReplies", 6, REPLIES_OF_UDP, "not limited"),
    setting("udp.balancing", 7, Modes::Depends("PerDatagram needs the proxy"), "PerFlow"),
    setting("loadBalancer.type", 7, ALL, "Maglev"),
    setting("loadBalancer.scope", 8, ONE_SCOPE, "Node"),
    setting("affinity.type", 6, ALL, "FiveTuple")
        .values(&[("QUIC", 8)])
        .warns(|found| found.value == "QUIC" && targets_only(found, "TCPRoute"), "QUIC has no effect on a TCPRoute"),
    setting("affinity.clientIP.ipv4PrefixLength", 6, ALL, "32").raised(&[Raise(|found| *found.value == 0, 8)]),
    setting("affinity.clientIP.ipv6PrefixLength", 6, ALL, "64").raised(&[Raise(|found| *found.value == 0, 8)]),
    setting("affinity.clientIP.timeout", 6, ALL, "3h"),
    setting("affinity.clientIP.group", 7, ALL, "each listener port and protocol has its own affinity"),
    setting("affinity.replication", 6, ALL, "OnChange"),
    setting("affinity.quic.serverIDLength", 8, FIRST_BYTES, "connection IDs are opaque"),
    setting("proxyProtocol", 6, PROXY_FOR_UDP, "none").noted("Over TCP it works with the proxy and NAT."),
    setting("proxyProtocol.version", 6, PROXY_FOR_UDP, REQUIRED),
    setting("proxyProtocol.udp", 6, PROXY_FOR_UDP, "the first, which may get lost"),
    setting("proxyProtocol.checksum", 6, PROXY_FOR_UDP, "false"),
    setting("circuitBreaker", 6, ALL, "none").warns(|found| targets_only(found, "UDPRoute"), "has no effect on a UDPRoute"),
    setting("circuitBreaker.perEndpoint.maxConnections", 6, ALL, "unlimited"),
    setting("circuitBreaker.maxPendingRequests", 6, ALL, "1024"),
    setting("circuitBreaker.queueTimeout", 9, Modes::Depends("the proxy; the kernel has no queue, and drops the SYN"), "it waits for connectTimeout at each endpoint"),
    setting("circuitBreaker.scope", 8, ONE_SCOPE, "Node"),
    setting("forwarding.mode", 7, ALL, "Proxy").values(&[("Auto", 8)]),
    setting("forwarding.preserveClientAddress", 8, ALL, "false"),
];

fn active<'a>(found: &Found<'a>) -> &'a Value {
    &found.object["spec"]["healthCheck"]["active"]
}

fn has_no_check(found: &Found<'_>) -> bool {
    ["active", "passive", "agent"]
        .iter()
        .all(|check| found.parent[check].is_null())
}

/// Whether a Backend can have standby endpoints.
fn has_reserve(found: &Found<'_>) -> bool {
    let mut endpoints = select(found.object, "spec.endpoints[]").into_iter();
    endpoints.any(|one| one["backup"] == true || one["srv"].is_object() || one["quorum"].is_object())
}

fn is_long_range(found: &Found<'_>) -> bool {
    let bounds = found.parent["start"].as_u64().zip(found.value.as_u64());
    bounds.is_some_and(|(start, end)| end >= start + 10_000)
}

fn targets_only(found: &Found<'_>, kind: &str) -> bool {
    select(found.object, "spec.targetRefs[].kind")
        .into_iter()
        .all(|target| target == kind)
}
