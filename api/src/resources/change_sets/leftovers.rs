//! Adds to the deletion of a service the policies, Drains and Bans that belonged only to it.

use std::collections::BTreeSet;

use guideway_expose::LABEL;
use guideway_resources::{Kind, Object};
use guideway_state::{Command, State, serving};

use super::{Item, Origin, Write, applied};
use crate::auth::authorization;
use crate::catalog::Verb;
use crate::resources::rollbacks::target_of;

/// Returns the further deletions, and a warning for each that the caller may not make.
pub(super) fn find(state: &State, items: &[Item], writes: &[Write]) -> (Vec<Item>, Vec<String>) {
    let deleted = items.iter().filter(|item| item.manifest.is_none());
    let deleted = Vec::from_iter(deleted.filter_map(|item| state.get(&item.key())));
    let service_of = |object: &Object| {
        Some((
            object.meta().namespace.clone(),
            object.meta().labels.get(LABEL)?.clone(),
        ))
    };
    let gateways = deleted.iter().filter(|object| object.kind() == Kind::Gateway);
    let services = BTreeSet::from_iter(gateways.filter_map(|gateway| service_of(gateway)));
    let (mut found, mut warnings) = (Vec::new(), Vec::new());
    if services.is_empty() {
        return (found, warnings);
    }
    let of_services = deleted
        .iter()
        .filter(|object| service_of(object).is_some_and(|service| services.contains(&service)));
    let after = applied(
        state,
        Command::Together(writes.iter().map(|write| write.command.clone()).collect()),
    );
    let named = BTreeSet::from_iter(items.iter().map(Item::key));
    for key in serving::leftovers(state, &after, &of_services.map(|object| object.key()).collect()).difference(&named) {
        let target = target_of(&items[0].target, key);
        let may = |verb: Verb| authorization::check_in(state, &target, verb.as_str(), &key.name).is_ok();
        if may(Verb::Delete) {
            found.push(Item {
                path: key.to_string(),
                target,
                kind: key.kind,
                manifest: None,
                is_recreated: false,
                origin: Origin::Manifest,
            });
        } else if may(Verb::Get) {
            warnings.push(format!(
                "{key} stays, because you may not delete it; it would apply to a new service like this one"
            ));
        }
    }
    (found, warnings)
}
