//! Status of a GatewayClass.

use guideway_resources::level;
use guideway_resources::resource::{CONTROLLER_NAME, GatewayClass, GatewayClassStatus, SupportedFeature};

use crate::condition::{ACCEPTED, Derived, SUPPORTED_VERSION, Stamp, merge};
use crate::view::StateView;

/// The condition types that this controller owns.
pub(crate) const OWNED_TYPES: [&str; 2] = [ACCEPTED, SUPPORTED_VERSION];

/// Features of the Gateway API that are served, by the names of its conformance suite, sorted.
const FEATURES: [&str; 12] = [
    "BackendTLSPolicy",
    "BackendTLSPolicySANValidation",
    "Gateway",
    "GatewayAddressEmpty",
    "GatewayStaticAddresses",
    "ListenerSet",
    "ReferenceGrant",
    "TCPRoute",
    "TLSRoute",
    "TLSRouteModeMixed",
    "TLSRouteModeTerminate",
    "UDPRoute",
];

/// Features that `level::ENFORCED_SETTINGS` adds.
const TLS_FEATURES: [&str; 3] = [
    "GatewayBackendClientCertificate",
    "GatewayFrontendClientCertificateValidation",
    "GatewayFrontendClientCertificateValidationInsecureFallback",
];

/// Whether this controller serves the class.
pub fn is_ours(class: &GatewayClass) -> bool {
    class.spec.controller_name == CONTROLLER_NAME
}

/// Why a managed class is invalid.
pub(crate) fn rejection(class: &GatewayClass) -> Option<String> {
    let parameters = class.spec.parameters_ref.as_ref()?;
    Some(format!(
        "GatewayClass {:?} has spec.parametersRef {} {:?}, and no kind of parameters is known: remove it",
        class.metadata.name, parameters.kind, parameters.name
    ))
}

/// The status of a managed class.
pub fn derive(state: &dyn StateView, class: &GatewayClass, stamp: Stamp) -> GatewayClassStatus {
    let accepted = match rejection(class) {
        None => Derived::holds(
            ACCEPTED,
            "Accepted",
            "Gateways of this class are served by this cluster",
        ),
        Some(message) => Derived::fails(ACCEPTED, "InvalidParameters", message),
    };
    let minor = if state.level() >= level::KUBERNETES_DIRECT_RETURN {
        7
    } else {
        6
    };
    let version = Derived::holds(
        SUPPORTED_VERSION,
        "SupportedVersion",
        format!("gateway.networking.k8s.io/v1 is served as of Gateway API v1.{minor}"),
    );
    let mut features = FEATURES.to_vec();
    if state.enforces_settings() {
        features.extend(TLS_FEATURES);
        features.sort_unstable();
    }
    GatewayClassStatus {
        conditions: merge(&class.status.conditions, &OWNED_TYPES, vec![accepted, version], stamp),
        supported_features: features
            .iter()
            .map(|name| SupportedFeature {
                name: (*name).to_owned(),
            })
            .collect(),
    }
}
