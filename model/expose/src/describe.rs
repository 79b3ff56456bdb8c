//! Reads a service from its stored objects, whoever has written their fields.

use std::net::{IpAddr, SocketAddr};

use guideway_resources::meta::{Condition, ConditionStatus};
use guideway_resources::resource::{AffinityType, BackendTrafficPolicySpec, Gateway, SessionsOnDown};
use guideway_resources::{Kind, Object};
use serde_json::json;

use crate::endpoints::{shown, shown_with_name};
use crate::stored::{self, Stored};
use crate::{Spec, check, manifest, policy};

/// The settings of a service; `None` if it has no Gateway.
pub fn describe(name: &str, objects: &[Object]) -> Option<Spec> {
    Stored::of(name, objects).describe()
}

impl Stored<'_> {
    pub(crate) fn describe(&self) -> Option<Spec> {
        let no_policy = BackendTrafficPolicySpec::default();
        let policy = self.policy.map_or(&no_policy, |policy| &policy.spec);
        let client_policy = self.client_policy.map(|policy| &policy.spec);
        let endpoints = self.endpoints();
        let of_role = |backup| {
            endpoints
                .iter()
                .filter(|one| one.backup == backup)
                .map(shown_with_name)
                .collect()
        };
        let weighted = endpoints.iter().filter(|one| one.weight != 1);
        let health = self.health_check();
        let active = health.and_then(|health| health.active.as_ref());
        let affinity = policy.affinity.as_ref();
        let idle_timeout = (policy.udp.idle_timeout.as_ref()).or(policy.timeout.tcp.idle_timeout.as_ref());
        let allowed = client_policy.and_then(|policy| policy.authorization.as_ref()?.allowed());
        Some(Spec {
            ports: stored::ports(self.gateway?),
            protocol: self.protocol().map(|protocol| protocol.name().to_owned()),
            endpoints: of_role(false),
            standby: of_role(true),
            weights: weighted.map(|one| (shown(one), one.weight)).collect(),
            single_writer: self.is_single_writer(),
            hostnames: self.hostnames(),
            acme: self.uses_acme(),
            certificate: self.own_certificate(),
            issuer: self.issuer(),
            quic: self.has_quic(),
            addresses: self.addresses(),
            allow: allowed.unwrap_or_default(),
            check: if self.redirects() { None } else { check::shown(health) },
            check_interval: active.and_then(|active| Some(active.interval.as_ref()?.to_string())),
            check_secret: active.and_then(|active| Some(active.secret_ref.as_ref()?.name.clone())),
            close_on_down: health.is_some_and(|health| health.sessions_on_down == SessionsOnDown::Close),
            forwarding: self.forwarding(),
            preserve_client_address: policy.forwarding.preserve_client_address,
            affinity: affinity.is_some_and(|affinity| affinity.affinity_type == AffinityType::ClientIP),
            affinity_group: affinity.and_then(|affinity| affinity.client_ip.as_ref()?.group.clone()),
            idle_timeout: idle_timeout.map(ToString::to_string),
            proxy_protocol: (policy.proxy_protocol.as_ref()).map(|header| format!("{:?}", header.version)),
            redirect_to_https: self.redirects(),
            client_policy: policy::client_settings(&json!(client_policy)),
            backend_policy: policy::backend_settings(&json!(policy)),
            ..Spec::default()
        })
    }
}

/// Where clients connect to a stored Gateway; `*:PORT` if the nodes listen on all their addresses and report none.
pub fn addresses(gateway: &Gateway) -> Vec<String> {
    let listed = gateway.status.addresses.iter();
    let ips = Vec::from_iter(listed.filter_map(|address| address.value.parse::<IpAddr>().ok()));
    let at = |port: u16| match ips.as_slice() {
        [] => vec![format!("*:{port}")],
        ips => ips.iter().map(|ip| SocketAddr::new(*ip, port).to_string()).collect(),
    };
    stored::ports(gateway).into_iter().flat_map(at).collect()
}

/// The first failed condition that waiting will not fix among the results of a dry run, with its reason in brackets.
///
/// The API stores a Gateway whose port is taken, and that would take a working service down.
pub fn rejection(objects: &[Object]) -> Option<String> {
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
        Some(format!("{}: {message} ({reason}){hint}", manifest::reference(object)))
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
