//! API discovery, in the legacy form and the aggregated form that kubectl prefers.

use axum::http::HeaderMap;
use axum::http::header::ACCEPT;
use serde_json::{Map, Value, json};

use crate::catalog::{DRAIN_VERBS, Resource, STATUS_VERBS, Source, Verb, api_version};
use crate::http::status::Status;
use crate::resources::workloads;

/// Content type of aggregated discovery. Clients match these exact parameters.
pub(crate) const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// All API groups. The core group is the empty string.
pub(crate) fn groups() -> Vec<&'static str> {
    let mut groups: Vec<&str> = Resource::all().map(|resource| resource.group).collect();
    groups.extend(workloads::ALL.map(|workload| workload.group));
    groups.sort_unstable();
    groups.dedup();
    groups
}

/// Served versions of a group, the preferred one first; empty if there is no such group.
pub(crate) fn versions(group: &str) -> Vec<&'static str> {
    let mut versions = Vec::new();
    let members = || Resource::all().filter(|resource| resource.group == group);
    let preferred = members().map(|resource| resource.version);
    let of_workloads = workloads::of(group, workloads::VERSION).map(|_| workloads::VERSION);
    for version in preferred
        .chain(members().flat_map(|resource| resource.versions()))
        .chain(of_workloads)
    {
        if !versions.contains(&version) {
            versions.push(version);
        }
    }
    versions
}

/// Resources that a group serves in a version.
pub(crate) fn resources(group: &str, version: &str) -> Vec<Resource> {
    Resource::all()
        .filter(|resource| resource.group == group && resource.versions().any(|served| served == version))
        .collect()
}

/// Whether a client asks for aggregated discovery.
pub(crate) fn wants_aggregated(headers: &HeaderMap) -> bool {
    headers
        .get_all(ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .any(|entry| {
            let mut parts = entry.split(';').map(str::trim);
            let json = parts.next() == Some("application/json");
            let parameters: Vec<&str> = parts.collect();
            json && ["g=apidiscovery.k8s.io", "v=v2", "as=APIGroupDiscoveryList"]
                .iter()
                .all(|wanted| parameters.contains(wanted))
        })
}

/// `GET /api`
pub(crate) fn core_versions() -> Value {
    json!({ "kind": "APIVersions", "versions": versions(""), "serverAddressByClientCIDRs": [] })
}

/// `GET /apis`
pub(crate) fn group_list() -> Value {
    let groups: Vec<Value> = groups()
        .into_iter()
        .filter(|group| !group.is_empty())
        .map(group_entry)
        .collect();
    json!({ "kind": "APIGroupList", "apiVersion": "v1", "groups": groups })
}

/// `GET /apis/{group}`
pub(crate) fn group(name: &str) -> Result<Value, Status> {
    if name.is_empty() || versions(name).is_empty() {
        return Err(Status::no_such_path(format!(
            "the server could not find the requested resource: there is no API group {name:?}"
        )));
    }
    let mut entry = group_entry(name);
    entry["kind"] = Value::from("APIGroup");
    entry["apiVersion"] = Value::from("v1");
    Ok(entry)
}

/// `GET /api/v1` and `GET /apis/{group}/{version}`
pub(crate) fn resource_list(group: &str, version: &str) -> Result<Value, Status> {
    let resources = resources(group, version);
    if !versions(group).contains(&version) {
        return Err(Status::no_such_path(format!(
            "the server could not find the requested resource: {:?} is not served",
            api_version(group, version)
        )));
    }
    let mut rows = Vec::new();
    for resource in resources {
        rows.push(json!({
            "name": resource.plural,
            "singularName": resource.singular,
            "namespaced": resource.namespaced,
            "kind": resource.name,
            "verbs": verbs(resource.verbs()),
            "shortNames": resource.short_names,
            "categories": categories(&resource),
        }));
        if let Some((subresource, served)) = subresource(&resource) {
            rows.push(json!({
                "name": format!("{}/{subresource}", resource.plural),
                "singularName": "",
                "namespaced": resource.namespaced,
                "kind": resource.name,
                "verbs": verbs(served),
            }));
        }
    }
    rows.extend(workloads::of(group, version).map(|workload| {
        json!({
            "name": workload.plural,
            "singularName": workload.kind.to_lowercase(),
            "namespaced": workload.is_namespaced(),
            "kind": workload.kind,
            "verbs": [],
        })
    }));
    Ok(json!({
        "kind": "APIResourceList",
        "apiVersion": "v1",
        "groupVersion": api_version(group, version),
        "resources": rows,
    }))
}

/// `GET /api` (core) and `GET /apis` (the others) for clients that take the aggregated form.
pub(crate) fn aggregated(core: bool) -> Value {
    let items: Vec<Value> = groups()
        .into_iter()
        .filter(|group| group.is_empty() == core)
        .map(|group| {
            let versions: Vec<Value> = versions(group)
                .into_iter()
                .map(|version| {
                    let resources: Vec<Value> = resources(group, version)
                        .iter()
                        .map(|resource| aggregated_resource(resource, version))
                        .chain(workloads::of(group, version).map(aggregated_workload))
                        .collect();
                    json!({ "version": version, "resources": resources, "freshness": "Current" })
                })
                .collect();
            let mut metadata = Map::from_iter([("creationTimestamp".to_owned(), Value::Null)]);
            if !group.is_empty() {
                metadata.insert("name".to_owned(), Value::from(group));
            }
            json!({ "metadata": metadata, "versions": versions })
        })
        .collect();
    json!({
        "kind": "APIGroupDiscoveryList",
        "apiVersion": "apidiscovery.k8s.io/v2",
        "metadata": {},
        "items": items,
    })
}

fn aggregated_resource(resource: &Resource, version: &str) -> Value {
    let kind = json!({ "group": resource.group, "version": version, "kind": resource.name });
    let mut entry = json!({
        "resource": resource.plural,
        "responseKind": kind,
        "scope": if resource.namespaced { "Namespaced" } else { "Cluster" },
        "singularResource": resource.singular,
        "verbs": verbs(resource.verbs()),
        "shortNames": resource.short_names,
        "categories": categories(resource),
    });
    if let Some((subresource, served)) = subresource(resource) {
        entry["subresources"] = json!([{
            "subresource": subresource,
            "responseKind": kind,
            "verbs": verbs(served),
        }]);
    }
    entry
}

/// The name and the verbs of a resource's subresource.
fn subresource(resource: &Resource) -> Option<(&'static str, &'static [Verb])> {
    match (resource.has_status, resource.has_drain()) {
        (true, _) => Some(("status", STATUS_VERBS)),
        (false, true) => Some(("drain", DRAIN_VERBS)),
        (false, false) => None,
    }
}

fn aggregated_workload(workload: workloads::Workload) -> Value {
    json!({
        "resource": workload.plural,
        "responseKind": { "group": workload.group, "version": workloads::VERSION, "kind": workload.kind },
        "scope": if workload.is_namespaced() { "Namespaced" } else { "Cluster" },
        "singularResource": workload.kind.to_lowercase(),
        "verbs": [],
    })
}

fn group_entry(group: &str) -> Value {
    let versions: Vec<Value> = versions(group)
        .into_iter()
        .map(|version| json!({ "groupVersion": api_version(group, version), "version": version }))
        .collect();
    json!({ "name": group, "preferredVersion": versions.first(), "versions": versions })
}

/// Categories for `kubectl get all` and `kubectl get gateway-api`.
fn categories(resource: &Resource) -> &'static [&'static str] {
    // Computed kinds can have thousands of short-lived objects, so they must be requested by name.
    if !matches!(resource.source, Source::Stored(_)) {
        return &[];
    }
    match (resource.group, resource.namespaced) {
        ("gateway.networking.k8s.io", true) => &["all", "gateway-api"],
        ("gateway.networking.k8s.io", false) => &["gateway-api"],
        (_, true) => &["all"],
        (_, false) => &[],
    }
}

fn verbs(verbs: &[Verb]) -> Vec<&'static str> {
    verbs.iter().map(|verb| verb.as_str()).collect()
}
