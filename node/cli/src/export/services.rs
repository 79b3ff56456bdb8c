//! Prints a service that exists only as its parts as an ExposedService too. All do so before the cluster is finalized.

use std::collections::BTreeMap;
use std::sync::Arc;

use guideway_resources::name::Name;
use guideway_resources::{Kind, Object};
use serde_json::Value;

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
    let decode = |entry: &&Entry| configuration::decode(entry.kind, &entry.without_defaults());
    let parts: Vec<Object> = entries.iter().map(decode).collect::<Option<_>>()?;
    let key = Name::new(namespace, name).key(Kind::ExposedService);
    let service = guideway_expose::collapse_unstored(&key, &Vec::from_iter(&parts)).ok()?;
    let manifest = Object::from(Arc::new(service)).encode(key.kind.info().version);
    Some(configuration::without_server_fields(manifest))
}
