//! Turns the changes that a rollback undoes into the objects that it writes. A service stands for its parts, which the commit derives
//! from it.

use std::collections::BTreeMap;
use std::sync::Arc;

use guideway_expose::{Mismatch, Naming};
use guideway_resources::object::spec_equal;
use guideway_resources::resource::ExposedService;
use guideway_resources::{Kind, Object, ObjectKey, parts};
use guideway_state::State;
use guideway_state::history::{self, ObjectChange};

use crate::rest::services::as_service;

/// Objects as they were at a revision; `None` for those that did not exist.
pub(super) type Originals = BTreeMap<ObjectKey, Option<Object>>;

/// One change that is undone.
pub(super) struct Undone<'a> {
    /// The number of its revision.
    pub(super) revision: u64,
    pub(super) change: &'a ObjectChange,
}

/// The objects before these changes, which are in the order of their revisions. Also returns the services that cannot be restored, each
/// with the reason.
pub(super) fn originals(state: &State, undone: &[Undone<'_>]) -> (Originals, Vec<(ObjectKey, String)>) {
    let own = undone
        .iter()
        .map(|undone| undone.change)
        .filter(|change| change.part_of.is_none());
    let own = history::originals(own).into_iter();
    let mut originals = Originals::from_iter(own.map(|(key, object)| (key.clone(), object.cloned())));
    let mut skipped = Vec::new();
    for (key, old_parts) in parts_before_level_12(state, undone) {
        let stored = originals.get(&key).map_or(state.get(&key), Option::as_ref);
        let Some(stored) = stored.and_then(as_service).cloned() else {
            continue;
        };
        originals.retain(|part, _| !old_parts.contains_key(part));
        match collapse(&stored, old_parts) {
            Ok(service) => drop(originals.insert(key, service.map(|service| Arc::new(service).into()))),
            Err(mismatch) => skipped.push((
                key,
                format!("its earlier objects do not amount to a service: {mismatch}"),
            )),
        }
    }
    let former_parts = originals.iter().filter_map(|(key, original)| {
        let service = parts::owner(original.as_ref()?)?;
        Some((key.clone(), originals.contains_key(&service)))
    });
    for (key, has_service) in Vec::from_iter(former_parts) {
        let current = state.get(&key);
        let is_part = current.is_some_and(|current| state.service_of(current).is_some());
        let has_same_spec = (current.zip(originals[&key].as_ref())).is_some_and(|(one, other)| spec_equal(one, other));
        if has_service && current.is_some() && !is_part {
            // It was orphaned. The restored service takes over an object that the rollback deletes.
            originals.insert(key, None);
        } else if has_service || !is_part || !has_same_spec {
            // All that stays is the metadata of a part, which could be written at level 12.
            originals.remove(&key);
        }
    }
    (originals, skipped)
}

/// The earlier versions of parts whose revisions precede their service, by service. The migration to level 12 has stored that without a
/// revision.
fn parts_before_level_12(state: &State, undone: &[Undone<'_>]) -> BTreeMap<ObjectKey, Originals> {
    let mut first_of_service = BTreeMap::new();
    let mut service_of_part = BTreeMap::new();
    for Undone { revision, change } in undone {
        if change.key.kind == Kind::ExposedService {
            first_of_service.entry(&change.key).or_insert(*revision);
        }
        let service = match &change.part_of {
            Some(_) => Some(change.subject()),
            None => change
                .before
                .iter()
                .chain(state.get(&change.key))
                .find_map(parts::labelled_service),
        };
        if let Some(service) = service {
            service_of_part.entry(&change.key).or_insert(service);
        }
    }
    let mut found = BTreeMap::<ObjectKey, Originals>::new();
    let mut seen = std::collections::BTreeSet::new();
    for Undone { revision, change } in undone.iter().filter(|undone| seen.insert(&undone.change.key)) {
        let Some(service) = service_of_part.get(&change.key) else {
            continue;
        };
        let is_earlier = first_of_service.get(service).is_none_or(|first| revision < first);
        let had_only_label =
            |before: &Object| parts::labelled_service(before).is_some() && parts::owner(before).is_none();
        if is_earlier && change.part_of.is_none() && change.before.as_ref().is_none_or(had_only_label) {
            let old_parts = found.entry(service.clone()).or_default();
            old_parts.insert(change.key.clone(), change.before.clone());
        }
    }
    found
}

/// The service that has these versions of some parts, and its own others; `None` if it had no Gateway yet.
fn collapse(stored: &ExposedService, old_parts: Originals) -> Result<Option<ExposedService>, Mismatch> {
    let expansion =
        guideway_expose::expand(stored, Naming::Fields).map_err(|error| Mismatch::Invalid(error.to_string()))?;
    let mut all = Originals::from_iter(expansion.parts.into_iter().map(|part| (part.key(), Some(part))));
    all.extend(old_parts);
    let all = Vec::from_iter(all.values().flatten());
    if all.iter().all(|part| part.kind() != Kind::Gateway) {
        return Ok(None);
    }
    guideway_expose::collapse(stored, &all).map(Some)
}
