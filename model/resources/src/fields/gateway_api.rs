//! Fields of the Gateway API's kinds.

use super::{Row, applies, ignored, noted, warns};
use crate::resource::CONTROLLER_NAME;

const NO_PARAMETERS: &str = "no kind of parameters is supported, so nothing is served until it is removed";
const NO_OPTIONS: &str =
    "has no effect, because no TLS option is defined; TLS 1.2 and 1.3 are used with the default ciphers";

pub(super) const GATEWAY_CLASS: &[Row] = &[
    warns(
        "",
        "controllerName",
        |found| found.value != CONTROLLER_NAME,
        "Gateways of another controller are not served; use guideway.dev/gateway-controller",
    ),
    ignored("", "parametersRef", NO_PARAMETERS),
    noted("", "description", "Shown by `kubectl get -o wide`."),
];

pub(super) const GATEWAY: &[Row] = &[
    noted("", "gatewayClassName", "An unknown class gets a warning."),
    warns(
        "addresses[]",
        "type",
        |found| found.value != "IPAddress" && found.value != "NamedAddress",
        "only IPAddress and NamedAddress are supported; with another type the Gateway is not served",
    ),
    applies("addresses[]", "value"),
    ignored(
        "infrastructure",
        "labels annotations",
        "has no effect, because no other object is created for a Gateway",
    ),
    ignored("infrastructure", "parametersRef", NO_PARAMETERS),
    applies("tls.backend.clientCertificateRef", "group kind name namespace"),
    applies("tls.frontend.perPort[]", "port"),
];

pub(super) const VALIDATION: &[Row] = &[
    noted(
        "caCertificateRefs[]",
        "group kind name namespace",
        "Without a usable CA the listener refuses every client.",
    ),
    noted(
        "",
        "mode",
        "With `AllowValidOnly`, a listener that cannot verify certificates refuses every client.",
    ),
];

pub(super) const LISTENER_SET: &[Row] = &[
    applies("parentRef", "group name namespace"),
    warns(
        "parentRef",
        "kind",
        |found| found.value != "Gateway",
        "only a Gateway can be the parent; nothing is served",
    ),
];

pub(super) const LISTENER: &[Row] = &[
    applies("", "name hostname port"),
    warns(
        "",
        "protocol",
        |found| {
            ![
                "TCP",
                "UDP",
                "TLS",
                crate::resource::Listener::QUIC,
                crate::resource::Listener::HTTP,
            ]
            .iter()
            .any(|served| found.value == served)
        },
        "only TCP, UDP, TLS, guideway.dev/QUIC and guideway.dev/HTTP listeners are served; use TCP for HTTP, and TLS for HTTPS",
    ),
    applies("tls", "mode"),
    warns(
        "tls",
        "certificateRefs",
        |found| found.parent["mode"] == "Passthrough",
        "has no effect in mode Passthrough, where the endpoint presents the certificate",
    ),
    applies("tls.certificateRefs[]", "group kind name namespace"),
    ignored("tls", "options", NO_OPTIONS),
    applies("allowedRoutes.kinds[]", "group kind"),
];

pub(super) const NAMESPACES: &[Row] = &[
    applies("", "from"),
    warns(
        "",
        "selector",
        |found| found.parent["from"] != "Selector",
        "has no effect unless from is Selector",
    ),
    applies("selector", "matchLabels"),
    applies("selector.matchExpressions[]", "key operator values"),
];

pub(super) const ROUTE: &[Row] = &[
    applies("parentRefs[]", "group namespace sectionName port"),
    noted("parentRefs[]", "name", "A missing parent gets a warning."),
    warns(
        "parentRefs[]",
        "kind",
        |found| found.value != "Gateway" && found.value != "ListenerSet",
        "only a Gateway or ListenerSet can be a parent; any other has no effect",
    ),
    warns(
        "",
        "rules",
        |found| found.value.get(1).is_some(),
        "only the first rule is served",
    ),
    noted("rules[]", "name", "Identifies the rule to people and tools."),
    applies("rules[].backendRefs[]", "group name namespace port weight"),
    warns(
        "rules[].backendRefs[]",
        "kind",
        |found| found.value != "Service" && found.value != "Backend",
        "only a Service or Backend can be a backend; the share of any other is refused",
    ),
];

pub(super) const HOSTNAMES: &[Row] = &[applies("", "hostnames")];

pub(super) const REFERENCE_GRANT: &[Row] = &[
    applies("from[]", "group kind namespace"),
    applies("to[]", "group kind name"),
];

pub(super) const TARGETS: &[Row] = &[
    applies("targetRefs[]", "group kind sectionName"),
    noted("targetRefs[]", "name", "A missing target gets a warning."),
];

pub(super) const BACKEND_TLS_POLICY: &[Row] = &[
    noted(
        "validation.caCertificateRefs[]",
        "group kind name",
        "Without a usable CA, sessions to the target are refused.",
    ),
    warns(
        "validation",
        "wellKnownCACertificates",
        |found| found.value != "System",
        "only System is supported; with another value sessions to the target are refused",
    ),
    applies("validation", "hostname"),
    applies("validation.subjectAltNames[]", "type hostname uri"),
    ignored("", "options", NO_OPTIONS),
];
