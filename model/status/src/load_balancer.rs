//! Status of a Service of type LoadBalancer: its addresses, and whether they are served.

use guideway_plan::diagnosis::Cause;
use guideway_resources::generated::{self, PORTS};
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::meta::{Condition, ConditionStatus};
use guideway_resources::name::Name;
use guideway_resources::resource::{
    GatewayStatus, IpProtocol, LoadBalancerIngress, LoadBalancerPortStatus, LoadBalancerStatus, Service, ServicePort,
    ServiceType,
};

use crate::condition::{ACCEPTED, Derived, HEALTHY, LOAD_BALANCER_READY, PROGRAMMED, Stamp};
use crate::owner::Owner;
use crate::view::StateView;
use crate::{gateway, healthy, requests};

/// The reason for a Service that is older than the cluster level, and names no class.
pub(crate) const NOT_EXPOSED: &str = "NotExposed";

/// The condition of a Service of type LoadBalancer that no other load balancer claims, and its addresses if it is exposed.
pub(crate) fn derive(
    state: &dyn StateView,
    service: &Service,
    stamp: Stamp,
) -> Option<(Derived, Option<LoadBalancerStatus>)> {
    let spec = &service.spec;
    if !state.exposes(service) {
        let is_older = state.level() >= level::FLOATING_ADDRESSES
            && spec.service_type == ServiceType::LoadBalancer
            && spec.load_balancer_class.is_none();
        let message = format!(
            "the Service was created before the cluster served this type; set spec.loadBalancerClass to {} to expose it",
            Service::LOAD_BALANCER_CLASS
        );
        return is_older.then(|| (Derived::fails(LOAD_BALANCER_READY, NOT_EXPOSED, message), None));
    }
    let key = Name::of(&service.metadata).key(Kind::Service);
    let owner = Owner::of(state, &generated::gateway_key(&key));
    let owner = owner.filter(|owner| generated::generator(&owner.gateway.metadata).is_some());
    let gateway = owner.as_ref().map(|owner| gateway::derive(state, owner, stamp));
    let ports: Vec<LoadBalancerPortStatus> = (spec.ports.iter())
        .map(|port| LoadBalancerPortStatus {
            port: port.port,
            protocol: port.protocol,
            error: port_error(gateway.as_ref(), port).map(|(reason, _)| format!("guideway.dev/{reason}")),
        })
        .collect();
    let addresses = owner.iter().flat_map(|owner| &owner.gateway.spec.addresses);
    let ip_mode = crate::kube_proxy::ip_mode(state, service);
    let ingress = addresses.map(|address| LoadBalancerIngress {
        ip: address.value.clone().unwrap_or_default(),
        hostname: String::new(),
        ip_mode: Some(ip_mode.to_owned()),
        ports: ports.clone(),
    });
    let status = LoadBalancerStatus {
        ingress: ingress.collect(),
    };
    let invalid = requests::requests(service, state.level())
        .err()
        .or(service.source_ranges().err());
    let failure = (invalid.map(|message| ("Invalid", message)))
        .or_else(|| state.address_shortfall(&key))
        .or_else(|| Some(("NotGenerated", state.missing_generated(&key)?)))
        .or_else(|| spec.ports.iter().find_map(|port| port_error(gateway.as_ref(), port)))
        .or_else(|| gateway_failure(gateway.as_ref()));
    let condition = match failure {
        Some((reason, message)) => Derived::fails(LOAD_BALANCER_READY, reason, message),
        None => Derived::holds(LOAD_BALANCER_READY, "Ready", "every port is served at every address"),
    };
    Some((condition, Some(status)))
}

/// `Healthy=False` for an exposed Service with a port that has no ready endpoint.
pub(crate) fn no_endpoints(state: &dyn StateView, service: &Service) -> Option<Derived> {
    if state.level() < level::METALLB_MIGRATION || !state.exposes(service) {
        return None;
    }
    let key = Name::of(&service.metadata).key(Kind::Service);
    generated::served_ports(service).find_map(|port| {
        let route = state.route(&generated::route_key(&key, port));
        let route = route.filter(|route| generated::generator(route.metadata).as_ref() == Some(&key))?;
        let message = format!(
            "port {}/{}: {}",
            port.port,
            port.protocol,
            healthy::without_endpoints(state, &route)?
        );
        Some(Derived::fails(HEALTHY, Cause::NoEndpoints.reason(), message))
    })
}

/// Why a port has no listener.
fn port_error(gateway: Option<&GatewayStatus>, port: &ServicePort) -> Option<(&'static str, String)> {
    let label = format!("port {}/{}", port.port, port.protocol);
    if port.protocol == IpProtocol::Sctp {
        return Some((
            "UnsupportedProtocol",
            format!("{label}: only TCP and UDP are supported"),
        ));
    }
    let name = generated::listener_name(port);
    let Some(listener) = gateway?.listeners.iter().find(|listener| listener.name == name) else {
        return Some((
            "TooManyPorts",
            format!("{label}: only the first {PORTS} ports are served; split the Service"),
        ));
    };
    let refusal = failed(&listener.conditions, ACCEPTED)?;
    Some(("PortUnavailable", format!("{label}: {}", refusal.message)))
}

fn gateway_failure(gateway: Option<&GatewayStatus>) -> Option<(&'static str, String)> {
    let Some(gateway) = gateway else {
        return Some((
            "Invalid",
            "the Service has no port to serve, or its GatewayClass is not Guideway's".to_owned(),
        ));
    };
    let programmed = failed(&gateway.conditions, PROGRAMMED)?;
    let reason = ["Pending", "AddressNotUsable"]
        .into_iter()
        .find(|reason| *reason == programmed.reason);
    Some((reason.unwrap_or("Invalid"), programmed.message.clone()))
}

fn failed<'a>(conditions: &'a [Condition], condition_type: &str) -> Option<&'a Condition> {
    let mut conditions = conditions.iter();
    conditions.find(|found| found.condition_type == condition_type && found.status != ConditionStatus::True)
}
