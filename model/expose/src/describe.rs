//! Reads a service from its stored objects, whoever has written their fields.

use std::net::{IpAddr, SocketAddr};

use serde_json::Value;

use crate::endpoints::{shown, shown_with_name};
use crate::stored::{self, Stored};
use crate::{Spec, check, items, manifest};

/// The settings of a service; `None` if it has no Gateway.
pub fn describe(name: &str, objects: &[Value]) -> Option<Spec> {
    let stored = Stored::of(name, objects);
    let (backend, gateway, policy) = (
        &stored.backend["spec"],
        stored.gateway.get("spec")?,
        &stored.policy["spec"],
    );
    let endpoints = stored.endpoints();
    let of_role = |is_standby: bool| {
        endpoints
            .iter()
            .filter(|one| (one["backup"] == true) == is_standby)
            .map(shown_with_name)
            .collect()
    };
    let weight = |one: &Value| Some((shown(one), u32::try_from(one["weight"].as_u64()?).ok()?));
    let text = |value: &Value| value.as_str().map(str::to_owned);
    Some(Spec {
        ports: stored::ports(stored.gateway),
        protocol: stored.route.map(|(protocol, _)| protocol.name().to_owned()),
        endpoints: of_role(false),
        standby: of_role(true),
        weights: endpoints
            .iter()
            .filter_map(weight)
            .filter(|(_, weight)| *weight != 1)
            .collect(),
        single_writer: backend["singleWriter"].is_object(),
        hostnames: stored.hostnames(),
        acme: stored::is_terminated(gateway) && stored.own_certificate(gateway).is_none(),
        certificate: stored.own_certificate(gateway),
        issuer: stored.issuer(),
        quic: stored::has_quic(gateway),
        addresses: stored::strings(items(&gateway["addresses"]).map(|address| &address["value"])),
        allow: stored::acl(&stored.client_policy["spec"])
            .and_then(|acl| acl.allowed())
            .unwrap_or_default(),
        check: check::shown(&backend["healthCheck"]).filter(|_| !stored.redirects()),
        check_interval: text(&backend["healthCheck"]["active"]["interval"]),
        check_secret: text(&backend["healthCheck"]["active"]["secretRef"]["name"]),
        close_on_down: backend["healthCheck"]["sessionsOnDown"] == "Close",
        forwarding: serde_json::from_value(policy["forwarding"]["mode"].clone()).ok(),
        preserve_client_address: policy["forwarding"]["preserveClientAddress"] == true,
        affinity: policy["affinity"]["type"] == "ClientIP",
        affinity_group: text(&policy["affinity"]["clientIP"]["group"]),
        idle_timeout: text(&policy["udp"]["idleTimeout"]).or_else(|| text(&policy["timeout"]["tcp"]["idleTimeout"])),
        proxy_protocol: text(&policy["proxyProtocol"]["version"]),
        redirect_to_https: stored.redirects(),
        client_policy: stored::client_settings(&stored.client_policy["spec"]),
        backend_policy: stored::backend_settings(policy),
        ..Spec::default()
    })
}

/// Where clients connect to a stored Gateway; `*:PORT` if the nodes listen on all their addresses and report none.
pub fn addresses(gateway: &Value) -> Vec<String> {
    let listed = items(&gateway["status"]["addresses"]);
    let ips = Vec::from_iter(listed.filter_map(|address| address["value"].as_str()?.parse::<IpAddr>().ok()));
    let at = |port: u16| match ips.as_slice() {
        [] => vec![format!("*:{port}")],
        ips => ips.iter().map(|ip| SocketAddr::new(*ip, port).to_string()).collect(),
    };
    stored::ports(gateway).into_iter().flat_map(at).collect()
}

/// The first failed condition that waiting will not fix among the results of a dry run, with its reason in brackets.
///
/// The API stores a Gateway whose port is taken, and that would take a working service down.
pub fn rejection<'a>(objects: impl Iterator<Item = &'a Value> + Clone) -> Option<String> {
    let awaits_certificate = objects.clone().any(|object| object["kind"] == "ACMECertificate");
    objects.into_iter().find_map(|object| {
        let status = &object["status"];
        // A listener's message is more specific than its Gateway's.
        let parts = ["listeners", "parents", "ancestors"]
            .into_iter()
            .flat_map(|field| items(&status[field]));
        let refused = parts
            .chain([status])
            .flat_map(|part| items(&part["conditions"]))
            .find(|one| {
                one["type"] == "Accepted"
                    && one["status"] == "False"
                    && !(awaits_certificate && one["reason"] == "ListenersNotValid")
            });
        let failed =
            refused.or_else(|| items(&status["conditions"]).find(|one| one["reason"] == "AddressNotAssigned"))?;
        let [message, reason] = ["message", "reason"].map(|field| failed[field].as_str().unwrap_or_default());
        let hint = match reason {
            "AddressNotAssigned" => {
                "\n`guideway pool list` shows the address pools, and `guideway pool add` extends one."
            }
            _ => "",
        };
        Some(format!("{}: {message} ({reason}){hint}", manifest::reference(object)))
    })
}
