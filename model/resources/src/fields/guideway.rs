//! Fields of Guideway's own kinds, other than Backends and traffic policies.

use super::{Row, applies, noted, warns};

pub(super) const BAN: &[Row] = &[
    applies("", "cidrs until closeSessions"),
    applies("gateways[]", "namespace name"),
];

pub(super) const DRAIN: &[Row] = &[
    applies("target.endpoint", "ip port"),
    applies("target.backend", "namespace name"),
    applies("target.server", "namespace name"),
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

pub(super) const EXPOSED_SERVICE: &[Row] = &[
    applies("", "ports protocol addresses allow deny redirectToHTTPS"),
    applies("", "hostnames httpPorts certificate acme issuer quic"),
    applies("", "endpoints weights standby singleWriter"),
    applies("", "check checkInterval checkSecret closeOnDown"),
    applies("", "forwarding preserveClientAddress proxyProtocol"),
    applies("", "affinity affinityGroup idleTimeout"),
    applies("", "clientPolicy backendPolicy backend backendTLS"),
];

pub(super) const REBALANCE: &[Row] = &[
    applies("targetRef", "kind name"),
    applies("pace", "sessionsPerSecond"),
    applies("", "tolerancePercent maxErrorPercent reconnectTimeout"),
];

pub(super) const API_TOKEN: &[Row] = &[applies("", "user groups secretHash expirationTimestamp")];

pub(super) const OIDC_PROVIDER: &[Row] = &[
    applies("", "issuerURL certificateAuthority displayName sessionLifetime"),
    applies("", "clientID cliClientID audiences scopes requiredClaims"),
    applies("", "cliClientSecret authorizationParameters"),
    applies("", "usernameClaim usernamePrefix groupsClaim groupsPrefix"),
    applies("clientSecretRef", "namespace name"),
];

pub(super) const IP_ADDRESS_POOL: &[Row] = &[
    applies("", "addresses autoAssign interface apiAddress"),
    applies("", "announce"),
    applies(
        "",
        "priority sharing defaultForwardingMode withdrawWhenDown hook placement",
    ),
    applies("", "apiCertificate"),
    applies("apiCertificate", "hostname namespace secretName"),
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
    applies("", "endpoints"),
    applies("", "namespaces"),
    applies("", "servicesWithoutClass disconnect"),
    applies("kubeconfigSecretRef", "namespace name"),
];
