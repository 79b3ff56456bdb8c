//! What the status of its parts says about a service.

use std::net::{IpAddr, SocketAddr};

use guideway_resources::meta::{Condition, ConditionStatus};
use guideway_resources::resource::Gateway;
use guideway_resources::{Kind, Object};

/// Where clients connect to a stored Gateway; `*:PORT` if the nodes listen on all their addresses and report none.
pub fn addresses(gateway: &Gateway) -> Vec<String> {
    let listed = gateway.status.addresses.iter();
    let ips = Vec::from_iter(listed.filter_map(|address| address.value.parse::<IpAddr>().ok()));
    let at = |port: u16| match ips.as_slice() {
        [] => vec![format!("*:{port}")],
        ips => ips.iter().map(|ip| SocketAddr::new(*ip, port).to_string()).collect(),
    };
    let mut ports = Vec::from_iter(gateway.spec.listeners.iter().map(|listener| listener.port));
    ports.dedup();
    ports.into_iter().flat_map(at).collect()
}

/// The first failed condition that waiting will not fix among the results of a dry run, with its reason in brackets.
///
/// The API stores a Gateway whose port is taken, and that would take a working service down.
pub fn rejection(objects: &[&Object]) -> Option<String> {
    let awaits_certificate = objects.iter().any(|object| object.kind() == Kind::AcmeCertificate);
    let is_refused = |one: &&&Condition| {
        one.condition_type == "Accepted"
            && one.status == ConditionStatus::False
            && !(awaits_certificate && one.reason == "ListenersNotValid")
    };
    objects.iter().find_map(|object| {
        let conditions = conditions(object);
        let unassigned = conditions.iter().find(|one| one.reason == "AddressNotAssigned");
        let Condition { message, reason, .. } = conditions.iter().find(is_refused).or(unassigned)?;
        let hint = match reason.as_str() {
            "AddressNotAssigned" => {
                "\n`guideway pool list` shows the address pools, and `guideway pool add` extends one."
            }
            _ => "",
        };
        Some(format!("{message} ({reason}){hint}"))
    })
}

/// All status conditions of an object. A Gateway's listeners come first, because their messages are more specific.
fn conditions(object: &Object) -> Vec<&Condition> {
    if let Some(route) = object.as_route() {
        return route
            .status
            .parents
            .iter()
            .flat_map(|parent| &parent.conditions)
            .collect();
    }
    if let Some(policy) = object.as_policy() {
        return policy
            .status
            .ancestors
            .iter()
            .flat_map(|ancestor| &ancestor.conditions)
            .collect();
    }
    match object {
        Object::Gateway(gateway) => {
            let of_listeners = gateway
                .status
                .listeners
                .iter()
                .flat_map(|listener| &listener.conditions);
            of_listeners.chain(&gateway.status.conditions).collect()
        }
        Object::Backend(backend) => backend.status.conditions.iter().collect(),
        Object::AcmeCertificate(certificate) => certificate.status.conditions.iter().collect(),
        _ => Vec::new(),
    }
}
