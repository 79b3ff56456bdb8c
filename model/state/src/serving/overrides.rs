//! Warns about the settings that a write overrides, and about its own that are overridden.

use std::collections::{BTreeMap, BTreeSet};

use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::{ObjectKey, spec_equal};
use imbl::ordmap::DiffItem;

use super::affected::targets;
use super::in_force::{Subject, settings_of, values_of};
use crate::state::State;

/// A setting, the object whose value is not in force, and the one whose value is.
type Override = (&'static str, ObjectKey, Option<ObjectKey>);

/// One sentence for each value that is newly overridden, or that has changed and stays overridden. `routes` are those that the write affects.
pub(super) fn between(before: &State, after: &State, routes: &BTreeSet<ObjectKey>) -> Vec<String> {
    let mut found = BTreeMap::<Override, Vec<Subject>>::new();
    for key in routes.iter().chain(&affected_listener_owners(before, after)) {
        let mut known = None;
        for (subject, settings) in settings_of(after, key) {
            for (name, sources) in settings {
                for loser in sources.overridden {
                    // The policy of a service repeats the health check of its Backend.
                    let winner = sources.in_force.as_ref().map(|key| after.subject_of(key));
                    if winner.is_some_and(|key| key.kind == Kind::ExposedService && key == after.subject_of(&loser)) {
                        continue;
                    }
                    let known = known.get_or_insert_with(|| settings_of(before, key)).get(&subject);
                    let known = known.and_then(|settings| settings.get(name));
                    if !known.is_some_and(|known| known.overridden.contains(&loser))
                        || has_changed(before, after, &loser, name)
                    {
                        let subjects = found.entry((name, loser, sources.in_force.clone())).or_default();
                        subjects.push(subject.clone());
                    }
                }
            }
        }
    }
    found.iter().map(|(one, subjects)| sentence(one, subjects)).collect()
}

/// The Gateways and ListenerSets whose listeners may have other policies.
fn affected_listener_owners(before: &State, after: &State) -> BTreeSet<ObjectKey> {
    let mut owners = BTreeSet::new();
    for difference in before.objects().diff(after.objects()) {
        let new = match difference {
            DiffItem::Update { old, new } if !spec_equal(old.1, new.1) => new.1,
            DiffItem::Add(_, new) => new,
            DiffItem::Update { .. } | DiffItem::Remove(..) => continue,
        };
        match new.kind() {
            Kind::Gateway | Kind::ListenerSet => owners.extend([new.key()]),
            Kind::ClientTrafficPolicy => owners.extend(targets(new)),
            _ => {}
        }
    }
    let gateways = owners.iter().filter(|key| key.kind == Kind::Gateway);
    let sets = gateways.flat_map(|key| after.index().sets_of_gateway.iter_of(&Name::of_key(key)));
    let sets = Vec::from_iter(sets.map(|set| set.key(Kind::ListenerSet)));
    owners.extend(sets);
    owners
}

fn has_changed(before: &State, after: &State, key: &ObjectKey, setting: &str) -> bool {
    let versions = before.get(key).zip(after.get(key));
    versions.is_some_and(|(old, new)| !spec_equal(old, new) && values_of(old, setting) != values_of(new, setting))
}

fn sentence((setting, loser, winner): &Override, subjects: &[Subject]) -> String {
    let place = match subjects {
        [only] => only.to_string(),
        [first, others @ ..] => format!("{first} and {} more", others.len()),
        [] => String::new(),
    };
    let cause = match winner {
        Some(winner) if winner.kind != Kind::Backend => format!("{winner} overrides it"),
        _ => "a more specific policy has spec.inherit: false, or a setting that cannot be combined with it".to_owned(),
    };
    format!("spec.{setting} of {loser} is not in force on {place}: {cause}")
}
