//! `guideway export --services`: prints an ExposedService in place of its objects, if applying it gives exactly those.

use std::collections::BTreeMap;

use guideway_resources::Kind;
use serde_json::{Value, json};

use crate::configuration::{self, Entry};

/// The manifests of the entries. A service takes the place of its Gateway, whose position decides its address.
pub(super) fn manifests(entries: &[Entry]) -> Vec<Value> {
    let mut groups: BTreeMap<[&str; 2], Vec<&Entry>> = BTreeMap::new();
    for entry in entries {
        if let Some(service) = entry.service() {
            groups.entry(service).or_default().push(entry);
        }
    }
    let short = groups
        .iter()
        .filter_map(|(service, objects)| Some((*service, short_form(*service, objects)?)));
    let short = BTreeMap::from_iter(short);
    let manifest = |entry: &Entry| match entry.service().and_then(|service| short.get(&service)) {
        Some(service) => (entry.kind == Kind::Gateway).then(|| service.clone()),
        None => Some(entry.without_defaults()),
    };
    entries.iter().filter_map(manifest).collect()
}

fn short_form([namespace, name]: [&str; 2], entries: &[&Entry]) -> Option<Value> {
    let is_policy = |entry: &Entry| matches!(entry.kind, Kind::ClientTrafficPolicy | Kind::BackendTrafficPolicy);
    let described = entries.iter().map(|entry| match is_policy(entry) {
        true => entry.without_defaults(),
        false => entry.manifest.clone(),
    });
    let mut spec = json!(guideway_expose::describe(name, &Vec::from_iter(described))?);
    let stored = normalized(entries.iter().map(|entry| entry.without_defaults()))?;
    let is_exact = |spec: &Value| {
        let plan = guideway_expose::plan_whole(namespace, name, spec, &[]);
        plan.is_ok_and(|plan| normalized(plan.objects).as_ref() == Some(&stored))
    };
    if !is_exact(&spec) {
        return None;
    }
    for field in [
        "protocol",
        "check",
        "checkInterval",
        "affinity",
        "affinityGroup",
        "forwarding",
    ] {
        let mut shorter = spec.clone();
        if shorter.as_object_mut()?.shift_remove(field).is_some() && is_exact(&shorter) {
            spec = shorter;
        }
    }
    let metadata = json!({"name": name, "namespace": namespace});
    Some(crate::manifest::object(
        "guideway.dev/v1alpha1",
        "ExposedService",
        &metadata,
        &spec,
    ))
}

/// The objects as the API would store them, by kind and name.
fn normalized(manifests: impl IntoIterator<Item = Value>) -> Option<BTreeMap<(Kind, String), Value>> {
    let mut objects = BTreeMap::new();
    for manifest in manifests {
        let kind = guideway_expose::KINDS
            .into_iter()
            .find(|kind| manifest["kind"] == kind.info().name)?;
        let object = configuration::decode(kind, &manifest)?;
        let encoded = configuration::without_server_fields(object.encode(kind.info().version));
        objects.insert((kind, object.meta().name.clone()), encoded);
    }
    Some(objects)
}
