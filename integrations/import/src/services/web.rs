//! Joins the services of one site: that of its plain HTTP port, and that of its TLS port.

use std::collections::{BTreeMap, BTreeSet};

use guideway_expose::{Naming, expand};
use guideway_resources::resource::{ExposedService, ExposedServiceSpec};
use serde_json::json;

/// `sections` has the services of each section that has any. `taken` has the names of the plain objects.
pub(super) fn join_ports(sections: &mut [Option<Vec<ExposedService>>], taken: &BTreeSet<&str>) {
    let all = sections.iter().flatten().flatten();
    let names = BTreeSet::from_iter(all.clone().map(|service| service.metadata.name.clone()));
    let mut by_hostnames = BTreeMap::<Vec<String>, Vec<ExposedService>>::new();
    for plain in all.filter(|service| service.spec.plain_http_ports() == service.spec.ports) {
        by_hostnames
            .entry(plain.spec.hostnames.clone())
            .or_default()
            .push(plain.clone());
    }
    let mut gone = BTreeSet::new();
    for secure in sections.iter_mut().flatten().flatten() {
        let Some(plain) = by_hostnames.get_mut(&secure.spec.hostnames) else {
            continue;
        };
        let found = plain.iter().enumerate().find_map(|(index, plain)| {
            let route = format!("{}-{}", secure.metadata.name, plain.spec.ports[0]);
            let is_free = !names.contains(&route) && !taken.contains(route.as_str());
            Some((index, joined(secure, plain).filter(|_| is_free)?))
        });
        if let Some((index, both)) = found {
            gone.insert(plain.remove(index).metadata.name);
            *secure = both;
        }
    }
    for services in sections.iter_mut().flatten() {
        services.retain(|service| !gone.contains(&service.metadata.name));
    }
}

/// One service for both, if they have the same servers and settings.
fn joined(secure: &ExposedService, plain: &ExposedService) -> Option<ExposedService> {
    let is_pair =
        secure.spec.plain_http_ports().is_empty() && secure.metadata.annotations == plain.metadata.annotations;
    // A check of another kind would be for one port only, and two ports would share their affinity.
    let is_simple = matches!(secure.spec.check.as_deref(), None | Some("none")) && secure.spec.affinity.is_none();
    if !is_pair || !is_simple || secure.spec.certificate.is_some() {
        return None;
    }
    let (mut spec, mut of_plain) = (without_port(&secure.spec)?, without_port(&plain.spec)?);
    // The time for the ClientHello becomes that for the head of the request too.
    if let Some(timeout) = spec.client_policy.get("timeout") {
        of_plain
            .client_policy
            .entry("timeout")
            .or_insert_with(|| timeout.clone());
    }
    if spec != of_plain {
        return None;
    }
    spec.ports = [&plain.spec.ports[..], &secure.spec.ports].concat();
    spec.http_ports.clone_from(&plain.spec.http_ports);
    if spec.check.is_none() {
        // The original uses no server that is down, not even on port 80.
        spec.backend.entry("healthCheck").or_insert_with(|| json!({}))["panicThreshold"] = json!(0);
    }
    let both = ExposedService { spec, ..secure.clone() };
    expand(&both, Naming::Fields).is_ok().then_some(both)
}

/// A spec without its port, if each server has the same.
fn without_port(spec: &ExposedServiceSpec) -> Option<ExposedServiceSpec> {
    let suffix = format!(":{}", spec.ports.first()?);
    let strip = |endpoint: &String| Some(endpoint.strip_suffix(&suffix)?.to_owned());
    let weights = spec
        .weights
        .iter()
        .map(|(endpoint, weight)| Some((strip(endpoint)?, *weight)));
    Some(ExposedServiceSpec {
        ports: Vec::new(),
        http_ports: None,
        endpoints: spec.endpoints.iter().map(strip).collect::<Option<_>>()?,
        standby: spec.standby.iter().map(strip).collect::<Option<_>>()?,
        weights: weights.collect::<Option<_>>()?,
        ..spec.clone()
    })
}
