//! `guideway export --services`: prints an ExposedService in place of its objects, if applying it gives exactly those.

use std::collections::BTreeMap;

use guideway_resources::{Kind, Object, ObjectKey};
use guideway_wire::object_head::ObjectHead;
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
    let objects = entries
        .iter()
        .map(|entry| configuration::decode(entry.kind, &entry.without_defaults()));
    let objects: Vec<Object> = objects.collect::<Option<_>>()?;
    let mut spec = guideway_expose::describe(name, &objects)?;
    for entry in entries.iter().filter(|entry| entry.name()[1] == name) {
        let settings = || entry.without_defaults()["spec"].take();
        match entry.kind {
            Kind::ClientTrafficPolicy => spec.client_policy = guideway_expose::client_settings(&settings()),
            Kind::BackendTrafficPolicy => spec.backend_policy = guideway_expose::backend_settings(&settings()),
            _ => {}
        }
    }
    let mut spec = json!(spec);
    let stored = normalized(&objects);
    let is_exact = |spec: &Value| {
        let plan = guideway_expose::plan_whole(namespace, name, spec, &[]).ok();
        let planned = plan.and_then(|plan| plan.objects.iter().map(decode).collect::<Option<Vec<Object>>>());
        planned.is_some_and(|planned| normalized(&planned) == stored)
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

fn decode(manifest: &Value) -> Option<Object> {
    let head = ObjectHead::of(manifest);
    configuration::decode(Kind::by_name(head.group(), &head.kind)?, manifest)
}

/// The objects without the fields that the server maintains.
fn normalized(objects: &[Object]) -> BTreeMap<ObjectKey, Value> {
    let fields = |object: &Object| configuration::without_server_fields(object.encode(object.kind().info().version));
    objects.iter().map(|object| (object.key(), fields(object))).collect()
}
