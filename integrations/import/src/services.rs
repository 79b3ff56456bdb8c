//! Prints a translation as ExposedServices. A section that they cannot say keeps its Gateway, routes, Backends and policies.
//!
//! This module only divides a section into the services that it has. Their fields come from `collapse`.

mod parts;
mod web;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use guideway_resources::Kind;
use guideway_resources::resource::{ClientTrafficPolicySpec, ExposedService};
use serde_json::{Value, json};

use crate::render::{self, Rendered, Wildcard};
use crate::report::Report;
use crate::service::{Config, Listener, PLAINTEXT_HOSTNAME, Protocol, Service};

/// The listeners of a section that can be one ExposedService.
#[derive(Clone, PartialEq)]
struct Unit<'a> {
    addresses: Vec<IpAddr>,
    is_ipv4_only: bool,
    ports: Vec<u16>,
    hostnames: Vec<&'a str>,
    protocol: &'a Protocol,
    policy: ClientTrafficPolicySpec,
    /// The key in `Service::backends`; `None` for a redirect.
    backend: Option<&'a str>,
}

/// The manifests of the translation, in its order.
pub(crate) fn manifests(
    report: &Report<'_>,
    config: &Config,
    rendered: &[Rendered<'_>],
    wildcard: Wildcard<'_>,
) -> Vec<Value> {
    let groups = render::affinity_groups(&config.services);
    let collapse = |section: &Service| -> Option<Vec<ExposedService>> {
        let units = units(section, wildcard)?;
        let service = |unit: &Unit<'_>| {
            let backend = unit.backend.and_then(|key| section.backends.get(key));
            // A section with one service keeps its name, which the Gateway of an earlier import has too.
            let wish = backend
                .filter(|_| units.len() > 1 && !unit.hostnames.is_empty())
                .map_or(&section.name, |backend| &backend.name);
            let policy = backend.map(|backend| render::backend_policy(report, backend, &groups));
            parts::collapse(&report.name("wish", "", wish), unit, backend.zip(policy))
        };
        units.iter().map(service).collect()
    };
    let mut collapsed = Vec::from_iter(rendered.iter().map(|one| one.service.and_then(collapse)));
    let long = rendered
        .iter()
        .zip(&collapsed)
        .filter(|(_, services)| services.is_none());
    let taken = long.flat_map(|(one, _)| &one.objects).filter(|object| is_part(object));
    let taken = BTreeSet::from_iter(taken.filter_map(|object| object["metadata"]["name"].as_str()));
    give_unique_names(collapsed.iter_mut().flatten().flatten(), &taken);
    web::join_ports(&mut collapsed, &taken);
    let mut manifests = Vec::new();
    for (one, services) in rendered.iter().zip(collapsed) {
        manifests.extend(
            one.objects
                .iter()
                .filter(|object| services.is_none() || !is_part(object))
                .cloned(),
        );
        manifests.extend(services.iter().flatten().map(manifest));
    }
    manifests
}

fn is_part(object: &Value) -> bool {
    (guideway_resources::parts::KINDS.iter()).any(|kind| object["kind"] == kind.info().name)
}

fn manifest(service: &ExposedService) -> Value {
    let (info, mut metadata) = (Kind::ExposedService.info(), json!({ "name": service.metadata.name }));
    if !service.metadata.annotations.is_empty() {
        metadata["annotations"] = json!(service.metadata.annotations);
    }
    json!({ "apiVersion": info.api_version(), "kind": info.name, "metadata": metadata, "spec": service.spec })
}

/// Numbers the services whose name an earlier one or a plain object has.
fn give_unique_names<'a>(services: impl Iterator<Item = &'a mut ExposedService>, of_objects: &BTreeSet<&str>) {
    let (mut given, mut numbers) = (BTreeSet::new(), BTreeMap::new());
    for service in services {
        let stem = service.metadata.name.clone();
        // The name is the default of this field.
        let own_group = (service.spec.affinity == Some(true) && service.spec.ports.len() > 1).then(|| stem.clone());
        while of_objects.contains(service.metadata.name.as_str()) || !given.insert(service.metadata.name.clone()) {
            let number = numbers.entry(stem.clone()).or_insert(1_usize);
            *number += 1;
            service.metadata.name = format!("{stem}-{number}");
            service.spec.affinity_group = service.spec.affinity_group.take().or(own_group.clone());
        }
    }
}

/// `None` if separate services would behave differently.
fn units<'a>(section: &'a Service, wildcard: Wildcard<'_>) -> Option<Vec<Unit<'a>>> {
    let mut units = Vec::new();
    for listener in &section.listeners {
        let of_listener = units_of(listener, wildcard.addresses_of(listener))?;
        let limits = &listener.policy.connection;
        let has_limits = limits.connection_limit != Default::default() || limits.rate_limit != Default::default();
        // Each hostname gets a listener of its own, and so its own counts.
        if has_limits && listener.routes.len() > 1 {
            return None;
        }
        units.extend(of_listener);
    }
    // Only the service that takes the clients without TLS may name them.
    let named = Vec::from_iter(
        units
            .iter()
            .filter(|unit| unit.hostnames.contains(&PLAINTEXT_HOSTNAME))
            .map(|unit| unit.ports[0]),
    );
    for unit in &mut units {
        let name = if named.contains(&unit.ports[0]) {
            PLAINTEXT_HOSTNAME
        } else {
            "*"
        };
        unit.policy
            .tls
            .plaintext_hostname
            .take_if(|_| !unit.hostnames.contains(&name));
    }
    let depends_on_port = |unit: &Unit<'_>| {
        let backend = unit.backend.and_then(|key| section.backends.get(key));
        unit.policy.port_range.is_some() || backend.is_some_and(crate::service::Backend::depends_on_dialed_port)
    };
    let units = join(units, |unit| &mut unit.hostnames, |unit| !unit.hostnames.is_empty());
    let units = join(
        units.into_iter().flat_map(split).collect(),
        |unit| &mut unit.ports,
        |unit| unit.hostnames.is_empty() && !depends_on_port(unit),
    );
    let units = join(units, |unit| &mut unit.addresses, |unit| !unit.addresses.is_empty());
    // Each service has its own route, and so its own count of a server's connections.
    let mut limited = units.iter().filter_map(|unit| unit.backend).filter(|key| {
        (section.backends.get(*key))
            .is_some_and(|backend| backend.policy.circuit_breaker.is_some() && !backend.depends_on_dialed_port())
    });
    let mut seen = BTreeSet::new();
    limited.all(|key| seen.insert(key)).then_some(units)
}

/// One unit for each route of a listener.
fn units_of(listener: &Listener, addresses: Vec<IpAddr>) -> Option<Vec<Unit<'_>>> {
    let unit = Unit {
        is_ipv4_only: addresses.is_empty() && !listener.has_ipv6,
        addresses,
        ports: vec![listener.port],
        hostnames: Vec::new(),
        protocol: &listener.protocol,
        policy: listener.policy.clone(),
        backend: None,
    };
    if listener.policy.redirect_to_https.is_some() {
        return listener.hostname.is_empty().then(|| vec![unit]);
    }
    let mut by_backend = BTreeMap::<&str, Vec<&str>>::new();
    for (name, backend) in &listener.routes {
        let names = [name.as_str(), &listener.hostname, "*"];
        by_backend
            .entry(backend)
            .or_default()
            .extend(names.into_iter().find(|name| !name.is_empty()));
    }
    let units = by_backend.into_iter().map(|(backend, hostnames)| {
        let mut unit = Unit {
            backend: Some(backend),
            ..unit.clone()
        };
        if !matches!(listener.protocol, Protocol::Tcp | Protocol::Udp) {
            unit.hostnames = hostnames;
        }
        unit
    });
    Some(units.collect())
}

/// Divides a unit that has more hostnames than a route.
fn split(mut unit: Unit<'_>) -> Vec<Unit<'_>> {
    let hostnames = std::mem::take(&mut unit.hostnames);
    if hostnames.is_empty() {
        return vec![unit];
    }
    let with = |hostnames: &[_]| Unit {
        hostnames: hostnames.to_vec(),
        ..unit.clone()
    };
    hostnames.chunks(render::MAX_HOSTNAMES).map(with).collect()
}

/// Joins the units that differ only in one list.
fn join<'a, T>(
    units: Vec<Unit<'a>>,
    list: for<'u> fn(&'u mut Unit<'a>) -> &'u mut Vec<T>,
    may_join: impl Fn(&Unit<'a>) -> bool,
) -> Vec<Unit<'a>> {
    let mut joined: Vec<(Unit<'a>, Vec<T>, bool)> = Vec::new();
    for mut unit in units {
        let (is_open, mut items) = (may_join(&unit), std::mem::take(list(&mut unit)));
        match joined
            .iter_mut()
            .find(|(other, _, other_is_open)| is_open && *other_is_open && *other == unit)
        {
            Some((_, all, _)) => all.append(&mut items),
            None => joined.push((unit, items, is_open)),
        }
    }
    let restore = |(mut unit, items, _): (Unit<'a>, Vec<T>, bool)| {
        *list(&mut unit) = items;
        unit
    };
    joined.into_iter().map(restore).collect()
}
