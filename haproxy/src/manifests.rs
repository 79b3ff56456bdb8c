//! Builds and validates the objects of a service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use guideway_plan::object::FieldValidation;
use guideway_plan::{Kind, Object};
use serde_json::{Value, json};

use crate::backend::Backend;
use crate::context::{Context, Problem, merge, object};
use crate::frontend::{Listener, Service};
use crate::server;

const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";
const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";
const GUIDEWAY_API: &str = "guideway.dev/v1alpha1";

/// Listeners share a route if all these fields are equal.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Route<'a> {
    backend: &'a str,
    /// The listener's port, if the servers' ports depend on it.
    dialed: Option<u16>,
    is_tls: bool,
    hostnames: Vec<&'a str>,
}

/// The stick tables that several listeners use. HAProxy keeps a client on one server across all of them.
pub(crate) fn affinity_groups<'a>(services: &[Service<'a>]) -> BTreeSet<&'a str> {
    let (mut used, mut shared) = (BTreeSet::new(), BTreeSet::new());
    for service in services {
        for listener in &service.listeners {
            let backends: BTreeSet<&str> = listener.routes.values().copied().collect();
            let tables = backends
                .into_iter()
                .filter_map(|name| service.backends.get(name)?.affinity);
            shared.extend(tables.filter(|table| !used.insert(*table)));
        }
    }
    shared
}

pub(crate) fn render(
    context: &Context<'_>,
    service: &Service<'_>,
    groups: &BTreeSet<&str>,
) -> Result<Vec<Value>, Problem> {
    let section = service.section;
    // A Gateway serves every listener on every address, so each address gets its own.
    let mut gateways: BTreeMap<Option<IpAddr>, Vec<&Listener<'_>>> = BTreeMap::new();
    for listener in &service.listeners {
        gateways.entry(listener.bind.address).or_default().push(listener);
    }
    let mut objects = Vec::new();
    let mut routes: BTreeMap<Route<'_>, Vec<Value>> = BTreeMap::new();
    for (address, listeners) in gateways {
        let name = context.name("Gateway", &format!("{} {address:?}", section.line), &section.name);
        objects.push(gateway(&name, address, &listeners));
        for listener in listeners {
            objects.extend(client_policy(context, &name, listener));
            objects.extend(listener.bind.tls.iter().flat_map(|tls| tls.objects.iter().cloned()));
            for route in routes_of(service, listener) {
                let parent = json!({ "name": name, "sectionName": listener_name(listener) });
                routes.entry(route).or_default().push(parent);
            }
        }
    }
    for (route, parents) in &routes {
        if let Some(backend) = service.backends.get(route.backend) {
            let mut policy = backend.policy.clone();
            policy["timeout"]["tcp"]["idleTimeout"] = json!(backend.idle_timeout(context, service.client_timeout));
            if let Some(table) = backend.affinity.filter(|table| groups.contains(table)) {
                policy["affinity"]["clientIP"]["group"] = json!(context.name("group", table, table));
            }
            let name = context.name("route", &format!("{} {route:?}", section.line), route.backend);
            objects.extend(route_objects(context, &name, route, parents, backend, &policy));
        }
    }
    for object in &objects {
        validate(context, section.line, object)?;
    }
    Ok(objects)
}

fn listener_name(listener: &Listener<'_>) -> String {
    let is_tls = listener.is_passthrough || listener.bind.tls.is_some();
    let name = format!("{}-{}", if is_tls { "tls" } else { "tcp" }, listener.port);
    match listener.hostname.strip_prefix('*') {
        Some(suffix) => format!("{name}-any{suffix}"),
        None if listener.hostname.is_empty() => name,
        None => format!("{name}.{}", listener.hostname),
    }
}

fn gateway(name: &str, address: Option<IpAddr>, listeners: &[&Listener<'_>]) -> Value {
    let mut spec = json!({ "gatewayClassName": "guideway" });
    if let Some(address) = address {
        spec["addresses"] = json!([{ "type": "IPAddress", "value": address }]);
    }
    let mut entries = Vec::new();
    for listener in listeners {
        let mut entry = json!({ "name": listener_name(listener), "protocol": "TLS", "port": listener.port });
        if !listener.hostname.is_empty() {
            entry["hostname"] = json!(listener.hostname);
        }
        match &listener.bind.tls {
            Some(tls) => entry["tls"] = json!({ "mode": "Terminate", "certificateRefs": tls.certificate_refs }),
            None if listener.is_passthrough => entry["tls"] = json!({ "mode": "Passthrough" }),
            None => entry["protocol"] = json!("TCP"),
        }
        entries.push(entry);
    }
    spec["listeners"] = json!(entries);
    with_spec(GATEWAY_API, "Gateway", name, spec)
}

fn client_policy(context: &Context<'_>, gateway: &str, listener: &Listener<'_>) -> Option<Value> {
    if listener.policy.is_null() {
        return None;
    }
    let section = listener_name(listener);
    let name = context.name(
        "ClientTrafficPolicy",
        &format!("{gateway} {section}"),
        &format!("{gateway}-{section}"),
    );
    let target = json!({ "group": GATEWAY_GROUP, "kind": "Gateway", "name": gateway, "sectionName": section });
    let mut spec = json!({ "targetRefs": [target] });
    merge(&mut spec, &listener.policy);
    Some(with_spec(GUIDEWAY_API, "ClientTrafficPolicy", &name, spec))
}

/// One route for the hostnames of each backend, and one for all other names.
fn routes_of<'a>(service: &Service<'_>, listener: &'a Listener<'_>) -> Vec<Route<'a>> {
    let mut hostnames: BTreeMap<(&'a str, bool), Vec<&'a str>> = BTreeMap::new();
    for (name, backend) in &listener.routes {
        let names = hostnames.entry((*backend, name.is_empty())).or_default();
        if !name.is_empty() {
            names.push(name);
        }
    }
    let mut routes = Vec::new();
    for ((backend, is_default), hostnames) in hostnames {
        let is_relative = service
            .backends
            .get(backend)
            .is_some_and(Backend::depends_on_dialed_port);
        routes.push(Route {
            backend,
            dialed: is_relative.then_some(listener.port),
            is_tls: listener.is_passthrough || !is_default,
            hostnames,
        });
    }
    routes
}

/// A route, its policy, and its Backend.
fn route_objects(
    context: &Context<'_>,
    name: &str,
    route: &Route<'_>,
    parents: &[Value],
    backend: &Backend<'_>,
    policy: &Value,
) -> Vec<Value> {
    let backend_name = context.name(
        "Backend",
        &format!("{} {:?}", backend.line, route.dialed),
        route.backend,
    );
    let backend_ref = json!({ "group": "guideway.dev", "kind": "Backend", "name": backend_name });
    let kind = if route.is_tls { "TLSRoute" } else { "TCPRoute" };
    let mut version = GATEWAY_API;
    let mut spec = json!({ "parentRefs": parents });
    if !route.hostnames.is_empty() {
        spec["hostnames"] = json!(route.hostnames);
    } else if route.is_tls {
        // The only version in which a TLSRoute may match every name.
        version = "gateway.networking.k8s.io/v1alpha2";
    }
    spec["rules"] = json!([{ "backendRefs": [backend_ref] }]);
    let mut objects = vec![with_spec(version, kind, name, spec)];

    let mut spec = json!({ "targetRefs": [{ "group": GATEWAY_GROUP, "kind": kind, "name": name }] });
    merge(&mut spec, policy);
    objects.push(with_spec(GUIDEWAY_API, "BackendTrafficPolicy", name, spec));

    let mut spec = json!({ "endpoints": server::endpoints(&backend.servers, route.dialed.unwrap_or_default()) });
    merge(&mut spec, &backend.spec);
    objects.push(with_spec(GUIDEWAY_API, "Backend", &backend_name, spec));

    if let Some(tls) = &backend.tls {
        let spec = json!({ "targetRefs": [backend_ref], "validation": tls.validation });
        objects.push(with_spec(GATEWAY_API, "BackendTLSPolicy", &backend_name, spec));
        objects.extend(tls.objects.iter().cloned());
    }
    objects
}

fn with_spec(api_version: &str, kind: &str, name: &str, spec: Value) -> Value {
    let mut object = object(api_version, kind, name);
    object["spec"] = spec;
    object
}

fn validate(context: &Context<'_>, line: usize, object: &Value) -> Result<(), Problem> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (api_version, kind) = (text(&object["apiVersion"]), text(&object["kind"]));
    let what = format!("{kind} {}", text(&object["metadata"]["name"]));
    let group = api_version.split_once('/').map_or("", |(group, _)| group);
    let kind =
        Kind::by_name(group, &kind).ok_or_else(|| Problem::new(line, format!("{what} is of an unknown kind")))?;
    match Object::decode(kind, object.clone(), FieldValidation::Strict) {
        Ok(decoded) => {
            for warning in decoded.warnings {
                context.warn(line, format!("{what}: {warning}"));
            }
            Ok(())
        }
        Err(causes) => {
            let causes: Vec<String> = causes
                .iter()
                .map(|cause| format!("{}: {}", cause.field, cause.message))
                .collect();
            Err(Problem::new(
                line,
                format!("{what} would be invalid: {}", causes.join("; ")),
            ))
        }
    }
}
