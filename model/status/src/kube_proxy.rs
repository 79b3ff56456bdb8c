//! What a mirrored Service of type LoadBalancer reports about the path to its pods.

use guideway_plan::diagnosis::Cause;
use guideway_resources::generated;
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::meta::ConditionStatus;
use guideway_resources::mirror::{has_direct_return, mirrored_from};
use guideway_resources::name::Name;
use guideway_resources::resource::{
    AnyRoute, ExternalTrafficPolicy, KubernetesEndpoints, Service, ServicePort, SessionAffinity,
};
use guideway_resources::settings::BackendSettings;
use guideway_resources::{Object, ObjectKey};

use crate::backend_ref::resolve;
use crate::condition::{CLIENT_ADDRESS_PRESERVED, Derived, HEALTHY, Stamp};
use crate::view::StateView;
use crate::{backend_traffic, route};

/// The generated routes of a mirrored Service; none below the level that reports on them.
fn routes<'a>(state: &'a dyn StateView, service: &'a Service) -> Vec<(&'a ServicePort, AnyRoute<'a>)> {
    if state.level() < level::KUBERNETES_DIRECT_RETURN
        || mirrored_from(&service.metadata).is_none()
        || !state.exposes(service)
    {
        return Vec::new();
    }
    let key = Name::of(&service.metadata).key(Kind::Service);
    let found = generated::served_ports(service)
        .filter_map(|port| Some((port, state.route(&generated::route_key(&key, port))?)));
    found
        .filter(|(_, route)| generated::generator(route.metadata).as_ref() == Some(&key))
        .collect()
}

fn settings(state: &dyn StateView, route: &AnyRoute<'_>) -> Option<BackendSettings> {
    let key = Name::of(route.metadata).key(route.kind);
    let referent = resolve(state, &key, route.spec.backend_refs().first()?).ok()?;
    Some(backend_traffic::settings(state, route, &referent))
}

/// `VIP` makes kube-proxy translate packets for the Service's address, which DirectReturn needs.
pub(crate) fn ip_mode(state: &dyn StateView, service: &Service) -> &'static str {
    let is_direct = |route| settings(state, route).is_some_and(|settings| settings.is_translated_by_endpoint);
    if routes(state, service).iter().any(|(_, route)| is_direct(route)) {
        "VIP"
    } else {
        "Proxy"
    }
}

/// Whether the pods see their clients, for a Service that asks for it with `externalTrafficPolicy: Local`; or whether kube-proxy does, for
/// one with `sessionAffinity: ClientIP`.
pub(crate) fn client_address(state: &dyn StateView, service: &Service) -> Option<Derived> {
    let routes = routes(state, service);
    if routes.is_empty() {
        return None;
    }
    if let Some(broken) = broken_affinity(state, service, &routes) {
        return Some(broken);
    }
    if service.spec.external_traffic_policy != Some(ExternalTrafficPolicy::Local) {
        return None;
    }
    let is_passed_on = |settings: BackendSettings| keeps_source(&settings) || settings.proxy.is_some();
    let Some((port, _)) = routes
        .iter()
        .find(|(_, route)| !settings(state, route).is_some_and(is_passed_on))
    else {
        return Some(Derived::holds(
            CLIENT_ADDRESS_PRESERVED,
            "Preserved",
            "the pods get their clients' addresses",
        ));
    };
    let remedy = if has_direct_return(service) {
        "remove forwarding.mode from its BackendTrafficPolicy, or allow DirectReturn in the namespace's ExposurePolicy"
    } else {
        "pass `--endpoints direct-return` to `guideway kubernetes manifest` and `guideway kubernetes connect`, or set proxyProtocol in a \
         BackendTrafficPolicy"
    };
    let message = format!(
        "port {}/{}: externalTrafficPolicy is Local, but the pods see an address of Guideway instead of the client's; {remedy}",
        port.port, port.protocol
    );
    Some(Derived::fails(CLIENT_ADDRESS_PRESERVED, "SourceTranslated", message))
}

fn keeps_source(settings: &BackendSettings) -> bool {
    settings.is_translated_by_endpoint || settings.preserves_client_address
}

/// kube-proxy keeps each source address on one pod. Through node ports that is one address for all clients, whatever a PROXY header says.
fn broken_affinity(
    state: &dyn StateView,
    service: &Service,
    routes: &[(&ServicePort, AnyRoute<'_>)],
) -> Option<Derived> {
    if state.level() < level::KUBE_PROXY_AFFINITY || service.spec.session_affinity != SessionAffinity::ClientIP {
        return None;
    }
    let source = state.get(&ObjectKey {
        kind: Kind::KubernetesSource,
        namespace: String::new(),
        name: mirrored_from(&service.metadata)?.to_owned(),
    });
    if !matches!(source, Some(Object::KubernetesSource(source)) if source.spec.endpoints != KubernetesEndpoints::Pod) {
        return None;
    }
    let (port, _) =
        (routes.iter()).find(|(_, route)| !settings(state, route).is_some_and(|settings| keeps_source(&settings)))?;
    let message = format!(
        "port {}/{}: sessionAffinity is ClientIP, but kube-proxy sees an address of Guideway instead of the client's, and sends all \
         clients to one pod; use `--endpoints direct-return` without a forwarding.mode, or `--endpoints pod`",
        port.port, port.protocol
    );
    Some(Derived::fails(CLIENT_ADDRESS_PRESERVED, "SourceTranslated", message))
}

/// `Healthy=False` if DirectReturn cannot reach a Kubernetes node. Users of Kubernetes do not see the route that says so.
pub(crate) fn not_forwardable(state: &dyn StateView, service: &Service, stamp: Stamp) -> Option<Derived> {
    let reasons = [Cause::EndpointNotForwardable, Cause::ForwardingNotSupported].map(Cause::reason);
    let routes = routes(state, service)
        .into_iter()
        .filter(|_| has_direct_return(service));
    let mut conditions = routes
        .flat_map(|(_, route)| route::derive(state, &route, stamp).parents)
        .flat_map(|parent| parent.conditions);
    conditions.find_map(|found| {
        let reason = reasons.into_iter().find(|reason| *reason == found.reason)?;
        let message = format!(
            "{}. With forwarding.mode Auto in a BackendTrafficPolicy, this Service would use its node ports",
            found.message
        );
        (found.condition_type == HEALTHY && found.status == ConditionStatus::False)
            .then(|| Derived::fails(HEALTHY, reason, message))
    })
}
