//! The spec of the RolloutReview that verifies a change.

use std::collections::BTreeSet;

use guideway_resources::ObjectKey;
use guideway_state::rbac::{Attributes, ResourceAttributes, authorize};
use guideway_state::{State, serving};
use guideway_wire::rollout::{RolloutObject, RolloutSpec};

use crate::request::caller::Caller;

/// Objects in one review; more get 422. Of a change that affects more, routes with new endpoints are verified first.
pub(crate) const MAX_OBJECTS: usize = 15_000;

/// The review of the change at `index`. Without the states before and after it, every problem counts.
pub(crate) fn spec(index: u64, keys: &BTreeSet<ObjectKey>, states: Option<(&State, &State)>) -> RolloutSpec {
    let object = |key: &ObjectKey| {
        let endpoints = |state: &State| (serving::connect_targets(state, key), state.check_targets_of(key));
        let mut known_problems = Vec::new();
        if let Some((before, _)) = states {
            let problems = serving::object_problems(before, key).into_iter();
            let partial = problems.filter(|problem| !problem.is_down && !problem.is_observed);
            known_problems.extend(partial.map(|problem| problem.reason));
            known_problems.extend(
                serving::diagnosed_causes(before, key)
                    .iter()
                    .map(|cause| cause.reason().to_owned()),
            );
        }
        RolloutObject {
            kind: key.kind.info().name.to_owned(),
            namespace: key.namespace.clone(),
            name: key.name.clone(),
            probe: states.is_none_or(|(before, after)| endpoints(before) != endpoints(after)),
            known_problems,
        }
    };
    let mut objects: Vec<RolloutObject> = keys.iter().map(object).collect();
    objects.sort_by_key(|object| !object.probe);
    objects.truncate(MAX_OBJECTS);
    RolloutSpec {
        index,
        objects,
        skip_traffic: false,
    }
}

pub(crate) fn may_get(state: &State, caller: &Caller, object: &ObjectKey) -> bool {
    let info = object.kind.info();
    let on = ResourceAttributes {
        group: info.group,
        resource: info.plural,
        subresource: "",
        namespace: &object.namespace,
        name: &object.name,
    };
    authorize(state, &caller.user, &Attributes::resource("get", on)).allowed
}
