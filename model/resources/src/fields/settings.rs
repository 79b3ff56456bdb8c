//! The fields of Backends and of the two traffic policies. Each row has a field's path, the
//! forwarding modes in which it works, and its default.

use serde_json::Value;

use super::{Found, Modes, REQUIRED, Row, Transport, select, setting};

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
    setting("endpoints[].ip", ALL, "none"),
    setting("endpoints[].hostname", ALL, "none"),
    setting("endpoints[].srv.name", ALL, REQUIRED),
    setting("endpoints[].srv.priority", ALL, "Standby"),
    setting("endpoints[].port", ALL, "none"),
    setting("endpoints[].weight", ALL, "1"),
    setting("endpoints[].zone", ALL, "none").warns(|_| true, "has no effect, because every node balances over every endpoint"),
    setting("endpoints[].server", ALL, "its hostname, or else its IP address"),
    setting("endpoints[].backup", ALL, "false"),
    setting("endpoints[].healthCheck", ALL, "none"),
    setting("endpoints[].healthCheck.port", ALL, "the check's").warns(|found| active(found).is_null(), NO_ACTIVE_CHECK),
    setting("endpoints[].healthCheck.ip", ALL, "the check's").warns(|found| active(found).is_null(), NO_ACTIVE_CHECK),
    setting("endpoints[].healthCheck.tlsHostname", ALL, "the check's")
        .warns(|found| active(found)["tls"].is_null() && active(found)["type"] != "TLS",
            "needs a health check that uses TLS; add one here, unless a BackendTrafficPolicy has it"),
    setting("endpoints[].healthCheck.expectedMD5", ALL, "the check's")
        .warns(|found| active(found)["type"] != "HTTP", "needs an HTTP health check; add one here, unless a BackendTrafficPolicy has it"),
    setting("endpoints[].healthCheck.agentPort", ALL, "the agent's")
        .warns(|found| found.object["spec"]["healthCheck"]["agent"].is_null(),
            "needs an agent check; add one here, unless a BackendTrafficPolicy has it"),
    setting("endpoints[].healthCheck.disabled", ALL, "false").warns(|found| active(found).is_null(), NO_ACTIVE_CHECK),
    setting("endpoints[].healthCheck.passive", PASSIVE, "none"),
    setting("endpoints[].healthCheck.passive.consecutiveLocalOriginFailures", PASSIVE, "5"),
    setting("endpoints[].healthCheck.passive.failurePercentageThreshold", PASSIVE, "off"),
    setting("endpoints[].healthCheck.passive.interval", PASSIVE, "3s"),
    setting("endpoints[].healthCheck.passive.baseEjectionTime", PASSIVE, "30s"),
    setting("endpoints[].healthCheck.passive.maxEjectionTime", PASSIVE, "300s, or baseEjectionTime if that is longer"),
    setting("endpoints[].healthCheck.passive.maxEjectionPercent", PASSIVE, "50"),
    setting("endpoints[].healthCheck.passive.ignoreResets", PASSIVE, "false"),
    setting("endpoints[].quorum.backend", ALL, REQUIRED).noted(VOTERS),
    setting("endpoints[].quorum.minUp", ALL, REQUIRED).noted(VOTERS),
    setting("endpoints[].maxConnections", ALL, "the policy's"),
    setting("endpoints[].preferredFamily", ALL, "none"),
    setting("standby", ALL, "none").warns(|found| !has_reserve(found), "has no effect without an endpoint that has backup: true"),
    setting("standby.mode", ALL, "All"),
    setting("standby.failback", ALL, "Keep")
        .warns(|found| found.value == "Close" && active(found).is_null(),
            "Close needs an active health check to close sessions; add one here, unless a BackendTrafficPolicy has it"),
    setting("standby.overflow", Modes::Depends("over TCP, the proxy only"), "false")
        .noted("Applies to proxied TCP and TLS connections under a circuitBreaker, and not while a quorum elects an endpoint."),
    setting("singleWriter", ALL, "none"),
    setting("singleWriter.leaseDuration", ALL, "3s"),
    setting("singleWriter.holdNewSessions", ALL, "10s"),
];

#[rustfmt::skip]
pub(super) const HEALTH_CHECK: &[Row] = &[
    setting("active.type", ALL, "TCP"),
    setting("active.interval", ALL, "2s, or 500ms for a TCP probe that only connects"),
    setting("active.retryInterval", ALL, "a fifth of the interval"),
    setting("active.unhealthyInterval", ALL, "the interval"),
    setting("active.initialState", ALL, "Up"),
    setting("active.proxyProtocol", ALL, "that of sessions, and none if the probe has another address or port"),
    setting("active.timeout", ALL, "2s, or the interval if that is longer"),
    setting("active.connectTimeout", ALL, "part of timeout"),
    setting("active.unhealthyThreshold", ALL, "3"),
    setting("active.healthyThreshold", ALL, "2"),
    setting("active.overrides.port", ALL, "the endpoint's"),
    setting("active.overrides.ip", ALL, "the endpoint's"),
    setting("active.secretRef.name", ALL, REQUIRED),
    setting("active.role", ALL, "Primary for a single writer that no quorum elects, and otherwise Any"),
    setting("active.http.path", ALL, "/"),
    setting("active.http.method", ALL, "GET"),
    setting("active.http.hostname", ALL, "the probed address"),
    setting("active.http.expectedStatuses", ALL, "200, unless there are expectedStatusRanges"),
    setting("active.http.expectedResponse.type", ALL, "Text"),
    setting("active.http.expectedResponse.text", ALL, "none"),
    setting("active.http.expectedResponse.binary", ALL, "none"),
    setting("active.http.expectedStatusRanges[].min", ALL, REQUIRED),
    setting("active.http.expectedStatusRanges[].max", ALL, REQUIRED),
    setting("active.http.expect[].text", ALL, "none"),
    setting("active.http.expect[].binary", ALL, "none"),
    setting("active.http.expect[].regex", ALL, "none"),
    setting("active.http.expect[].invert", ALL, "false"),
    setting("active.http.expectedMD5", ALL, "none"),
    setting("active.http.headers[].name", ALL, REQUIRED),
    setting("active.http.headers[].value", ALL, "none"),
    setting("active.http.headers[].secretKeyRef.name", ALL, REQUIRED),
    setting("active.http.headers[].secretKeyRef.key", ALL, REQUIRED),
    setting("active.http.body.text", ALL, "none"),
    setting("active.http.body.binary", ALL, "none"),
    setting("active.http.body.secretKeyRef.name", ALL, REQUIRED),
    setting("active.http.body.secretKeyRef.key", ALL, REQUIRED),
    setting("active.tcp.send.type", ALL, "Text"),
    setting("active.tcp.send.text", ALL, "none"),
    setting("active.tcp.send.binary", ALL, "none"),
    setting("active.tcp.receive.type", ALL, "Text"),
    setting("active.tcp.receive.text", ALL, "none"),
    setting("active.tcp.receive.binary", ALL, "none"),
    setting("active.tcp.steps[].connect.port", ALL, "the probed port"),
    setting("active.tcp.steps[].connect.tls", ALL, "whether the check has tls"),
    setting("active.tcp.steps[].send.text", ALL, "none"),
    setting("active.tcp.steps[].send.binary", ALL, "none"),
    setting("active.tcp.steps[].send.secretKeyRef.name", ALL, REQUIRED),
    setting("active.tcp.steps[].send.secretKeyRef.key", ALL, REQUIRED),
    setting("active.tcp.steps[].expect.text", ALL, "none"),
    setting("active.tcp.steps[].expect.binary", ALL, "none"),
    setting("active.tcp.steps[].expect.regex", ALL, "none"),
    setting("active.tcp.steps[].expect.invert", ALL, "false"),
    setting("active.udp.send.type", ALL, "Text"),
    setting("active.udp.send.text", ALL, "none"),
    setting("active.udp.send.binary", ALL, "none"),
    setting("active.udp.receive.type", ALL, "Text"),
    setting("active.udp.receive.text", ALL, "none"),
    setting("active.udp.receive.binary", ALL, "none"),
    setting("active.tls", ALL, "none"),
    setting("active.tls.hostname", ALL, "none"),
    setting("active.tls.caCertificates", ALL, "none"),
    setting("active.tls.wellKnownCACertificates", ALL, "none"),
    setting("active.tls.clientCertificateRef.name", ALL, REQUIRED),
    setting("active.dns.name", ALL, "the root"),
    setting("active.grpc", ALL, "none"),
    setting("active.grpc.service", ALL, "the whole server"),
    setting("active.grpc.authority", ALL, "tls.hostname, or else the probed address"),
    setting("passive.consecutiveLocalOriginFailures", PASSIVE, "5"),
    setting("passive.failurePercentageThreshold", PASSIVE, "off"),
    setting("passive.interval", PASSIVE, "3s"),
    setting("passive.baseEjectionTime", PASSIVE, "30s"),
    setting("passive.maxEjectionTime", PASSIVE, "300s, or baseEjectionTime if that is longer"),
    setting("passive.maxEjectionPercent", PASSIVE, "50"),
    setting("passive.ignoreResets", PASSIVE, "false"),
    setting("agent.port", ALL, REQUIRED),
    setting("agent.ip", ALL, "the endpoint's"),
    setting("agent.interval", ALL, "2s"),
    setting("agent.send", ALL, "none"),
    setting("panicThreshold", ALL, "0").warns(has_no_check, NO_CHECK),
    setting("sessionsOnDown", ALL, "Keep").warns(has_no_check, NO_CHECK),
    setting("slowStart.window", ALL, REQUIRED),
];

#[rustfmt::skip]
pub(super) const CLIENT_TRAFFIC_POLICY: &[Row] = &[
    setting("inherit", ALL, "true"),
    setting("timeout.tcp.idleTimeout", ALL, "1h").noted(BY_PROTOCOL),
    setting("timeout.tcp.userTimeout", PROXY_FOR_TCP, "the kernel's").noted(BY_PROTOCOL),
    setting("timeout.tls.handshakeTimeout", FIRST_BYTES, "15s").noted(BY_PROTOCOL),
    setting("authorization.defaultAction", ALL, "Deny"),
    setting("authorization.rules[].name", ALL, "none").noted("Identifies the rule to people and tools."),
    setting("authorization.rules[].action", ALL, REQUIRED),
    setting("authorization.rules[].principal.clientCIDRs", ALL, REQUIRED),
    setting("client.ipv4PrefixLength", ALL, "32"),
    setting("client.ipv6PrefixLength", ALL, "64"),
    setting("refusalAction", ALL, "Reset"),
    setting("redirectToHTTPS", ALL, "false"),
    setting("connection.connectionLimit.value", ALL, "unlimited"),
    setting("connection.connectionLimit.perClient", ALL, "unlimited"),
    setting("connection.connectionLimit.perRoute", ALL, "unlimited"),
    setting("connection.connectionLimit.scope", ALL, "Node"),
    setting("connection.connectionLimit.maxConnectionDuration", ALL, "never"),
    setting("connection.rateLimit.listener.connections", ALL, REQUIRED),
    setting("connection.rateLimit.listener.unit", ALL, "Second"),
    setting("connection.rateLimit.listener.burst", ALL, "connections"),
    setting("connection.rateLimit.client.connections", ALL, REQUIRED),
    setting("connection.rateLimit.client.unit", ALL, "Second"),
    setting("connection.rateLimit.client.burst", ALL, "connections"),
    setting("connection.rateLimit.scope", ALL, "Node"),
    setting("connection.acceptLimits[].name", ACCEPT_LIMITS, REQUIRED).noted(ON_TLS_PORTS),
    setting("connection.acceptLimits[].connections", ACCEPT_LIMITS, "unlimited").noted(ON_TLS_PORTS),
    setting("connection.acceptLimits[].connectionsPerSecond", ACCEPT_LIMITS, "unlimited").noted(ON_TLS_PORTS),
    setting("tcpKeepalive", PROXY_FOR_TCP, "none"),
    setting("tcpKeepalive.probes", PROXY_FOR_TCP, "the kernel's, 9").noted(BY_PROTOCOL),
    setting("tcpKeepalive.idleTime", PROXY_FOR_TCP, "the kernel's, 2h").noted(BY_PROTOCOL),
    setting("tcpKeepalive.interval", PROXY_FOR_TCP, "the kernel's, 75s").noted(BY_PROTOCOL),
    setting("udp.maxFlows", ALL, "data.udp_max_flows").noted(BY_PROTOCOL),
    setting("udp.maxFlowsPerClient", ALL, "data.udp_max_flows_per_client").noted(BY_PROTOCOL),
    setting("udp.rateLimit.packetsPerSecond", PROXY_FOR_UDP, "unlimited").noted(BY_PROTOCOL),
    setting("udp.rateLimit.bytesPerSecond", PROXY_FOR_UDP, "unlimited").noted(BY_PROTOCOL),
    setting("udp.amplification", PROXY_FOR_UDP, "none"),
    setting("udp.amplification.ratio", PROXY_FOR_UDP, "3").noted(BY_PROTOCOL),
    setting("udp.amplification.provedAfterExchanges", PROXY_FOR_UDP, "0").noted(BY_PROTOCOL),
    setting("proxyProtocol.optional", FIRST_BYTES, "false").noted(BY_PROTOCOL),
    setting("proxyProtocol.trustedCIDRs", FIRST_BYTES, REQUIRED).noted(BY_PROTOCOL),
    setting("proxyProtocol.ignoreUntrusted", FIRST_BYTES, "false").noted(BY_PROTOCOL),
    setting("proxyProtocol.timeout", FIRST_BYTES, "5s").noted(BY_PROTOCOL),
    setting("proxyProtocol.maxHeaderBytes", FIRST_BYTES, "1024").noted(BY_PROTOCOL),
    setting("clientCertificate.optional", TERMINATION, "false")
        .noted("If false, a listener that cannot verify certificates refuses every client."),
    setting("clientCertificate.caCertificateRefs[].group", TERMINATION, REQUIRED),
    setting("clientCertificate.caCertificateRefs[].kind", TERMINATION, REQUIRED),
    setting("clientCertificate.caCertificateRefs[].name", TERMINATION, REQUIRED),
    setting("clientCertificate.caCertificateRefs[].namespace", TERMINATION, "the policy's"),
    setting("clientCertificate.crlRefs[].group", TERMINATION, REQUIRED),
    setting("clientCertificate.crlRefs[].kind", TERMINATION, REQUIRED),
    setting("clientCertificate.crlRefs[].name", TERMINATION, REQUIRED),
    setting("clientCertificate.crlRefs[].namespace", TERMINATION, "the policy's"),
    setting("tls.alpnProtocols", TERMINATION, "none").noted(BY_PROTOCOL),
    setting("tls.startTLS", FIRST_BYTES, "none").noted(BY_PROTOCOL),
    setting("tls.plaintextHostname", FIRST_BYTES, "they are refused").noted(BY_PROTOCOL),
    setting("tls.minVersion", TERMINATION, "TLSv1.2").noted(BY_PROTOCOL),
    setting("tls.maxVersion", TERMINATION, "TLSv1.3").noted(BY_PROTOCOL),
    setting("tls.ciphers", TERMINATION, "all supported ciphers").noted(BY_PROTOCOL),
    setting("tls.ecdhCurves", TERMINATION, "P-256, P-384, X25519 and X25519MLKEM768").noted(BY_PROTOCOL),
    setting("portRange.start", ALL, REQUIRED).noted(UNSERVED_RANGE),
    setting("portRange.end", ALL, REQUIRED).noted(UNSERVED_RANGE),
];

#[rustfmt::skip]
pub(super) const BACKEND_TRAFFIC_POLICY: &[Row] = &[
    setting("inherit", ALL, "true"),
    setting("timeout", ALL, "none").warns(|found| targets_only(found, "UDPRoute"), "has no effect on a UDPRoute"),
    setting("timeout.tcp.connectTimeout", ALL, "data.connect_timeout"),
    setting("timeout.tcp.retryTimeout", REPLIES_OF_TCP, "not at all"),
    setting("timeout.tcp.firstByteTimeout", PROXY_FOR_TCP, "none"),
    setting("timeout.tcp.idleTimeout", ALL, "the listener's"),
    setting("timeout.tcp.writeStallTimeout", PROXY_FOR_TCP, "off"),
    setting("timeout.tcp.clientFinTimeout", ALL, "idleTimeout"),
    setting("timeout.tcp.endpointFinTimeout", ALL, "idleTimeout"),
    setting("timeout.tcp.userTimeout", PROXY_FOR_TCP, "the kernel's"),
    setting("tcpKeepalive", PROXY_FOR_TCP, "none").warns(|found| targets_only(found, "UDPRoute"), "has no effect on a UDPRoute"),
    setting("tcpKeepalive.probes", PROXY_FOR_TCP, "the kernel's, 9"),
    setting("tcpKeepalive.idleTime", PROXY_FOR_TCP, "the kernel's, 2h"),
    setting("tcpKeepalive.interval", PROXY_FOR_TCP, "the kernel's, 75s"),
    setting("udp", ALL, "none").warns(|found| targets_only(found, "TCPRoute"), "has no effect on a TCPRoute"),
    setting("udp.idleTimeout", ALL, "60s"),
    setting("udp.mode", ALL, "TwoWay"),
    setting("udp.expectedReplies", REPLIES_OF_UDP, "not limited"),
    setting("udp.balancing", Modes::Depends("PerDatagram needs the proxy"), "PerFlow"),
    setting("loadBalancer.type", ALL, "Maglev"),
    setting("loadBalancer.scope", ONE_SCOPE, "Node"),
    setting("affinity.type", ALL, "FiveTuple")
        .warns(|found| found.value == "QUIC" && targets_only(found, "TCPRoute"), "QUIC has no effect on a TCPRoute"),
    setting("affinity.clientIP.ipv4PrefixLength", ALL, "32"),
    setting("affinity.clientIP.ipv6PrefixLength", ALL, "64"),
    setting("affinity.clientIP.timeout", ALL, "3h"),
    setting("affinity.clientIP.group", ALL, "each listener port and protocol has its own affinity"),
    setting("affinity.replication", ALL, "OnChange"),
    setting("affinity.quic.serverIDLength", FIRST_BYTES, "connection IDs are opaque"),
    setting("proxyProtocol", PROXY_FOR_UDP, "none").noted("Over TCP it works with the proxy and NAT."),
    setting("proxyProtocol.version", PROXY_FOR_UDP, REQUIRED),
    setting("proxyProtocol.udp", PROXY_FOR_UDP, "the first, which may get lost"),
    setting("proxyProtocol.checksum", PROXY_FOR_UDP, "false"),
    setting("circuitBreaker", ALL, "none").warns(|found| targets_only(found, "UDPRoute"), "has no effect on a UDPRoute"),
    setting("circuitBreaker.perEndpoint.maxConnections", ALL, "unlimited"),
    setting("circuitBreaker.maxPendingRequests", ALL, "1024"),
    setting("circuitBreaker.queueTimeout", Modes::Depends("the proxy; the kernel has no queue, and drops the SYN"), "it waits for connectTimeout at each endpoint"),
    setting("circuitBreaker.scope", ONE_SCOPE, "Node"),
    setting("forwarding.mode", ALL, "Proxy"),
    setting("forwarding.preserveClientAddress", ALL, "false"),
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

fn targets_only(found: &Found<'_>, kind: &str) -> bool {
    select(found.object, "spec.targetRefs[].kind")
        .into_iter()
        .all(|target| target == kind)
}
