//! Fields of Guideway's own kinds.

use super::{Found, Row, applies, ignored, noted, select, warns};

const BY_PROTOCOL: &str = "Gets a warning if no targeted listener has the protocol that it is for.";

pub(super) const BACKEND: &[Row] = &[
    applies("endpoints[]", "backup"),
    warns(
        "",
        "standby",
        |found| {
            !select(found.object, "spec.endpoints[].backup")
                .into_iter()
                .any(|backup| backup == true)
                && !select(found.object, "spec.endpoints[].srv")
                    .into_iter()
                    .chain(select(found.object, "spec.endpoints[].quorum"))
                    .any(|field| field.is_object())
        },
        "has no effect without an endpoint that has backup: true",
    ),
    applies("standby", "mode"),
    applies("singleWriter", "leaseDuration holdNewSessions"),
    noted(
        "standby",
        "overflow",
        "Applies to proxied TCP and TLS connections under a circuitBreaker, and not while a quorum elects an endpoint.",
    ),
    warns(
        "standby",
        "failback",
        |found| found.value == "Close" && found.object["spec"]["healthCheck"]["active"].is_null(),
        "Close needs an active health check to close sessions; add one here, unless a BackendTrafficPolicy has it",
    ),
    applies("endpoints[]", "ip hostname port weight maxConnections preferredFamily"),
    applies(
        "endpoints[].healthCheck.passive",
        "consecutiveLocalOriginFailures failurePercentageThreshold interval baseEjectionTime maxEjectionTime maxEjectionPercent ignoreResets",
    ),
    applies("endpoints[].srv", "name priority"),
    noted(
        "endpoints[].quorum",
        "backend minUp",
        "A route gets a warning if it lacks the voters' backendRef, or if they have no active health check.",
    ),
    warns(
        "endpoints[].healthCheck",
        "port ip disabled",
        |found| found.object["spec"]["healthCheck"]["active"].is_null(),
        "needs an active health check; add one here, unless a BackendTrafficPolicy has it",
    ),
    warns(
        "endpoints[].healthCheck",
        "expectedMD5",
        |found| found.object["spec"]["healthCheck"]["active"]["type"] != "HTTP",
        "needs an HTTP health check; add one here, unless a BackendTrafficPolicy has it",
    ),
    warns(
        "endpoints[].healthCheck",
        "tlsHostname",
        |found| {
            let active = &found.object["spec"]["healthCheck"]["active"];
            active["tls"].is_null() && active["type"] != "TLS"
        },
        "needs a health check that uses TLS; add one here, unless a BackendTrafficPolicy has it",
    ),
    warns(
        "endpoints[].healthCheck",
        "agentPort",
        |found| found.object["spec"]["healthCheck"]["agent"].is_null(),
        "needs an agent check; add one here, unless a BackendTrafficPolicy has it",
    ),
    ignored(
        "endpoints[]",
        "zone",
        "has no effect, because every node balances over every endpoint",
    ),
];

pub(super) const HEALTH_CHECK: &[Row] = &[
    applies("active", "type interval timeout unhealthyThreshold healthyThreshold"),
    applies("active.overrides", "port ip"),
    applies("active.http", "path method hostname expectedStatuses"),
    applies("active.http.expectedResponse", "type text binary"),
    applies("active.tcp.send", "type text binary"),
    applies("active.tcp.receive", "type text binary"),
    applies("active.udp.send", "type text binary"),
    applies("active.udp.receive", "type text binary"),
    applies("active.tls", "hostname caCertificates wellKnownCACertificates"),
    applies("active.tls.clientCertificateRef", "name"),
    applies("active.dns", "name"),
    applies(
        "active",
        "connectTimeout retryInterval unhealthyInterval initialState proxyProtocol",
    ),
    applies("active.grpc", "service authority"),
    applies("active.http", "expectedMD5"),
    applies("active.http.expectedStatusRanges[]", "min max"),
    applies("active.http.expect[]", "text binary regex invert"),
    applies("active.http.headers[]", "name value"),
    applies("active.http.headers[].secretKeyRef", "name key"),
    applies("active.http.body", "text binary"),
    applies("active.http.body.secretKeyRef", "name key"),
    applies("active.tcp.steps[].connect", "port tls"),
    applies("active.tcp.steps[].send", "text binary"),
    applies("active.tcp.steps[].send.secretKeyRef", "name key"),
    applies("active.tcp.steps[].expect", "text binary regex invert"),
    applies("agent", "port ip interval send"),
    applies(
        "passive",
        "consecutiveLocalOriginFailures failurePercentageThreshold interval baseEjectionTime maxEjectionTime maxEjectionPercent ignoreResets",
    ),
    warns(
        "",
        "panicThreshold sessionsOnDown",
        |found| {
            ["active", "passive", "agent"]
                .iter()
                .all(|check| found.parent[check].is_null())
        },
        "has no effect without an active, passive or agent check",
    ),
    applies("slowStart", "window"),
];

pub(super) const CLIENT_TRAFFIC_POLICY: &[Row] = &[
    noted("timeout.tcp", "idleTimeout userTimeout", BY_PROTOCOL),
    noted("timeout.tls", "handshakeTimeout", BY_PROTOCOL),
    applies("authorization", "defaultAction"),
    noted(
        "authorization.rules[]",
        "name",
        "Identifies the rule to people and tools.",
    ),
    applies("authorization.rules[]", "action"),
    applies("authorization.rules[].principal", "clientCIDRs"),
    applies("client", "ipv4PrefixLength ipv6PrefixLength"),
    applies("", "refusalAction"),
    applies(
        "connection.connectionLimit",
        "value perClient perRoute scope maxConnectionDuration",
    ),
    noted(
        "connection.acceptLimits[]",
        "name connections connectionsPerSecond",
        "On a TLS port, only the limits that all of its listeners have apply.",
    ),
    applies("connection.rateLimit", "scope"),
    applies("connection.rateLimit.listener", "connections unit burst"),
    applies("connection.rateLimit.client", "connections unit burst"),
    noted("tcpKeepalive", "probes idleTime interval", BY_PROTOCOL),
    noted("udp", "maxFlows maxFlowsPerClient", BY_PROTOCOL),
    noted("udp.rateLimit", "packetsPerSecond bytesPerSecond", BY_PROTOCOL),
    noted("udp.amplification", "ratio provedAfterExchanges", BY_PROTOCOL),
    noted(
        "proxyProtocol",
        "optional trustedCIDRs ignoreUntrusted timeout maxHeaderBytes",
        BY_PROTOCOL,
    ),
    noted(
        "clientCertificate",
        "optional",
        "If false, a listener that cannot verify certificates refuses every client.",
    ),
    applies("clientCertificate.caCertificateRefs[]", "group kind name namespace"),
    applies("clientCertificate.crlRefs[]", "group kind name namespace"),
    noted(
        "tls",
        "alpnProtocols startTLS plaintextHostname minVersion maxVersion ciphers ecdhCurves",
        BY_PROTOCOL,
    ),
    noted(
        "portRange",
        "start end",
        "If the range cannot be served, the policy's `Accepted` condition says why.",
    ),
];

pub(super) const BACKEND_TRAFFIC_POLICY: &[Row] = &[
    warns(
        "",
        "timeout tcpKeepalive circuitBreaker",
        |found| targets_only(found, &["UDPRoute"]),
        "has no effect on a UDPRoute",
    ),
    warns(
        "",
        "udp",
        |found| targets_only(found, &["TCPRoute"]),
        "has no effect on a TCPRoute",
    ),
    applies(
        "timeout.tcp",
        "connectTimeout retryTimeout firstByteTimeout idleTimeout writeStallTimeout clientFinTimeout endpointFinTimeout userTimeout",
    ),
    applies("tcpKeepalive", "probes idleTime interval"),
    applies("udp", "idleTimeout mode expectedReplies"),
    applies("udp", "balancing"),
    applies("loadBalancer", "type scope"),
    applies("affinity.clientIP", "group"),
    warns(
        "affinity",
        "type",
        |found| found.value == "QUIC" && targets_only(found, &["TCPRoute"]),
        "QUIC has no effect on a TCPRoute",
    ),
    applies("affinity", "replication"),
    applies("affinity.quic", "serverIDLength"),
    applies("forwarding", "mode preserveClientAddress"),
    applies("affinity.clientIP", "ipv4PrefixLength ipv6PrefixLength timeout"),
    applies("proxyProtocol", "version udp checksum"),
    applies("circuitBreaker", "maxPendingRequests queueTimeout scope"),
    applies("circuitBreaker.perEndpoint", "maxConnections"),
];

fn targets_only(found: &Found<'_>, kinds: &[&str]) -> bool {
    let mut targets = select(found.object, "spec.targetRefs[].kind").into_iter();
    targets.all(|target| kinds.iter().any(|kind| target == kind))
}

pub(super) const BAN: &[Row] = &[
    applies("", "cidrs until closeSessions"),
    applies("gateways[]", "namespace name"),
];

pub(super) const DRAIN: &[Row] = &[
    applies("target.endpoint", "ip port"),
    applies("target.backend", "namespace name"),
    applies("target.node", "name"),
    warns(
        "",
        "deadline",
        |found| found.parent["atDeadline"] == "Keep",
        "closes no session while atDeadline is Keep, the default; set atDeadline: Close to close those that are left",
    ),
    warns(
        "",
        "atDeadline",
        |found| found.value == "Close" && found.parent["deadline"].is_null(),
        "Close has no effect without spec.deadline",
    ),
    applies("pace", "sessionsPerSecond jitterPercent"),
    noted(
        "",
        "closeIdleAfter",
        "Applies to TCP and TLS connections, except those of DirectReturn, whose replies pass no node.",
    ),
    noted(
        "",
        "affinity",
        "Applies to routes with client-IP affinity and without a single writer or quorum.",
    ),
    applies("", "udp force"),
];

pub(super) const ACME_ISSUER: &[Row] = &[
    applies(
        "",
        "server termsOfServiceAgreed email caBundle profile secretNamespace trustedNamespaces initialBackoff",
    ),
    applies("externalAccountBinding", "keyID secretName"),
    applies("solver", "type port hook nameservers propagationDelay"),
    applies("solver.rfc2136", "server tsigKeyName tsigAlgorithm secretName"),
];

pub(super) const ACME_CERTIFICATE: &[Row] = &[applies("", "dnsNames secretName issuerName renewAt")];

pub(super) const REBALANCE: &[Row] = &[
    applies("targetRef", "kind name"),
    applies("pace", "sessionsPerSecond"),
    applies("", "tolerancePercent maxErrorPercent reconnectTimeout"),
];

pub(super) const API_TOKEN: &[Row] = &[applies("", "user groups secretHash expirationTimestamp")];

pub(super) const OIDC_PROVIDER: &[Row] = &[
    applies("", "issuerURL certificateAuthority displayName sessionLifetime"),
    applies("", "clientID cliClientID audiences scopes requiredClaims"),
    applies("", "usernameClaim usernamePrefix groupsClaim groupsPrefix"),
    applies("clientSecretRef", "namespace name"),
];

pub(super) const IP_ADDRESS_POOL: &[Row] = &[
    applies(
        "",
        "addresses announce autoAssign priority sharing interface apiAddress",
    ),
    applies("", "defaultForwardingMode withdrawWhenDown hook"),
    applies("placement", "spread preferredNodes failbackAfter"),
    noted(
        "",
        "purpose",
        "Source addresses are assigned to nodes for NAT forwarding, never to listeners.",
    ),
    applies("namespaceSelector", "matchLabels"),
    applies("namespaceSelector.matchExpressions[]", "key operator values"),
];

pub(super) const FLOATING_ADDRESS: &[Row] = &[applies("", "moveTo")];

pub(super) const EXPOSURE_POLICY: &[Row] = &[
    applies("", "ports addresses allowNodeAddresses hostnames"),
    applies("", "endpointAddresses allowNodeEndpoints forwardingModes"),
];

pub(super) const KUBERNETES_SOURCE: &[Row] = &[
    applies("", "endpoints namespaces servicesWithoutClass disconnect"),
    applies("kubeconfigSecretRef", "namespace name"),
];
