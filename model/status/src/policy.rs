//! The conflicts of policies, and per-ancestor status (GEP-713).

use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::mirror::OTHER_SOURCE;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{
    AnyPolicy, BackendTrafficPolicy, CONTROLLER_NAME, ClientTrafficPolicy, ParentReference, PolicyAncestorStatus,
    PolicyStatus, PolicyTarget,
};

use crate::condition::{ACCEPTED, Derived, RESOLVED_REFS, Stamp, UP_TO_DATE, merge};
use crate::index::target_key;
use crate::precedence::{self, Conflict};
use crate::targeting::of_target;
use crate::view::StateView;

/// Maximum entries in `ancestors`; excess entries of other controllers are dropped.
const ANCESTORS: usize = 16;
/// The condition types that this controller owns.
const OWNED_TYPES: [&str; 3] = [ACCEPTED, RESOLVED_REFS, UP_TO_DATE];

/// The oldest policy of `kind` for the whole `target`, or for exactly this `section`.
pub(crate) fn winner<'a>(
    state: &'a dyn StateView,
    kind: Kind,
    target: &ObjectKey,
    section: Option<&str>,
) -> Option<&'a Object> {
    of_target(state, kind, target, section).next()
}

/// The conflicts among the traffic policies that share a target with `policy`.
pub fn conflicts(state: &dyn StateView, policy: &AnyPolicy<'_>, target: &PolicyTarget) -> Vec<Conflict> {
    let section = target.section_name.as_deref();
    match (policy.kind, target_key(target, &policy.metadata.namespace)) {
        (Kind::ClientTrafficPolicy, Some(key)) => precedence::conflicts::<ClientTrafficPolicy>(state, &key, section),
        (Kind::BackendTrafficPolicy, Some(key)) => precedence::conflicts::<BackendTrafficPolicy>(state, &key, section),
        _ => Vec::new(),
    }
}

/// The condition for a traffic policy that loses to an older one with the same target.
pub(crate) fn lost_conflict(state: &dyn StateView, policy: &AnyPolicy<'_>, target: &PolicyTarget) -> Option<Derived> {
    if state.level() < level::INHERITANCE {
        return rival(state, policy, target).as_ref().map(conflicted);
    }
    let own = Name::of(policy.metadata).key(policy.kind);
    let mut conflicts = conflicts(state, policy, target).into_iter();
    let Conflict {
        ignored: (setting, _),
        winner,
        is_duplicate,
    } = conflicts.find(|conflict| conflict.ignored.1 == own)?;
    let cause = if is_duplicate {
        "sets it too"
    } else {
        "has a setting that cannot be combined with it"
    };
    let message = format!(
        "spec.{setting} is not in force, because {winner} is older, has the same target and {cause}; remove it from one of them"
    );
    Some(Derived::fails(ACCEPTED, "Conflicted", message))
}

/// The older policy that overrides `policy` on a target.
pub(crate) fn rival(state: &dyn StateView, policy: &AnyPolicy<'_>, target: &PolicyTarget) -> Option<ObjectKey> {
    let key = target_key(target, &policy.metadata.namespace)?;
    let found = winner(state, policy.kind, &key, target.section_name.as_deref())?;
    let own = Name::of(policy.metadata).key(policy.kind);
    Some(found.key()).filter(|found| *found != own)
}

/// The condition for a target that is from another source than the policy.
pub(crate) fn foreign_target(state: &dyn StateView, policy: &AnyPolicy<'_>, target: &ObjectKey) -> Option<Derived> {
    let is_foreign = state.crosses_sources(&Name::of(policy.metadata).key(policy.kind), target);
    is_foreign.then(|| Derived::fails(ACCEPTED, "TargetNotFound", format!("{target}: {OTHER_SOURCE}")))
}

/// The condition for a policy that an older one overrides.
pub(crate) fn conflicted(rival: &ObjectKey) -> Derived {
    let message = format!("{rival} is older and has the same target; it is in force in place of this one");
    Derived::fails(ACCEPTED, "Conflicted", message)
}

/// Whether this controller has written the entry.
pub(crate) fn is_ours(entry: &PolicyAncestorStatus) -> bool {
    entry.controller_name == CONTROLLER_NAME
}

/// The status with `entries`, followed by those of other controllers. Of several entries for one ancestor, the worst is
/// kept.
pub(crate) fn status(
    policy: &AnyPolicy<'_>,
    entries: Vec<(ParentReference, Vec<Derived>)>,
    stamp: Stamp,
) -> PolicyStatus {
    let mut merged: Vec<(ParentReference, Vec<Derived>)> = Vec::new();
    let true_count = |conditions: &[Derived]| conditions.iter().filter(|condition| condition.is_true()).count();
    for (ancestor, conditions) in entries {
        match merged.iter_mut().find(|(other, _)| *other == ancestor) {
            None => merged.push((ancestor, conditions)),
            Some((_, shown)) if true_count(&conditions) < true_count(shown) => *shown = conditions,
            Some(_) => {}
        }
    }
    let previous = &policy.status.ancestors;
    let ours = merged.into_iter().map(|(ancestor_ref, conditions)| {
        let before = previous
            .iter()
            .find(|entry| is_ours(entry) && entry.ancestor_ref == ancestor_ref);
        let before = before.map_or(&[][..], |entry| entry.conditions.as_slice());
        PolicyAncestorStatus {
            conditions: merge(before, &OWNED_TYPES, conditions, stamp),
            ancestor_ref,
            controller_name: CONTROLLER_NAME.to_owned(),
        }
    });
    let foreign = previous.iter().filter(|entry| !is_ours(entry)).cloned();
    PolicyStatus {
        ancestors: ours.chain(foreign).take(ANCESTORS).collect(),
    }
}

/// The target itself as an ancestor.
pub(crate) fn as_ancestor(target: &PolicyTarget, namespace: &str) -> ParentReference {
    ParentReference {
        group: target.group.clone(),
        kind: target.kind.clone(),
        namespace: Some(namespace.to_owned()),
        name: target.name.clone(),
        section_name: target.section_name.clone(),
        port: None,
    }
}
