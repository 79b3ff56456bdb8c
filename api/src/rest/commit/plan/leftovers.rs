//! Adds to the deletion of a service the policies, Drains and Bans that belonged only to it.

use std::collections::BTreeSet;

use guideway_resources::{Kind, Object, parts};
use guideway_state::{Command, Proposal, State, serving};

use super::{Role, Step, delete};
use crate::auth::authorization;
use crate::catalog::Verb;

/// Appends the further deletions. Returns a warning for each that the caller may not make.
pub(super) fn add(state: &State, steps: &mut Vec<Step>) -> Vec<String> {
    let proposed = Vec::from_iter(steps.iter().filter(|step| step.is_proposed));
    let deletions = proposed.iter().filter(|step| step.written().is_none());
    let mut deleted = Vec::from_iter(deletions.filter_map(|step| state.get(&step.key())));
    let gateways = deleted.iter().filter(|object| object.kind() == Kind::Gateway);
    let services = BTreeSet::from_iter(gateways.filter_map(|gateway| parts::owner(gateway)));
    if services.is_empty() {
        return Vec::new();
    }
    deleted.retain(|object| parts::labelled_service(object).is_some_and(|service| services.contains(&service)));
    let mut after = state.clone();
    after.apply(Proposal {
        time: state.time(),
        command: Command::Together(proposed.iter().map(|step| step.command.clone()).collect()),
    });
    let named = BTreeSet::from_iter(steps.iter().map(Step::key));
    let request = steps[0].target.clone();
    let leftovers = serving::leftovers(state, &after, &deleted.into_iter().map(Object::key).collect());
    let mut warnings = Vec::new();
    for leftover in leftovers.difference(&named).filter_map(|key| state.get(key)) {
        let key = leftover.key();
        let target = request.of(&key);
        let may = |verb: Verb| authorization::check_in(state, &target, verb.as_str(), &key.name).is_ok();
        if may(Verb::Delete) {
            let mut step = Step::requested(state, key.to_string(), target, delete(leftover));
            step.role = Role::Leftover;
            steps.push(step);
        } else if may(Verb::Get) {
            warnings.push(format!(
                "{key} stays, because you may not delete it; it would apply to a new service like this one"
            ));
        }
    }
    warnings
}
