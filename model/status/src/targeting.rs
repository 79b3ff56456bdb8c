//! Finds the policies that target an object.

use guideway_resources::kind::Kind;
use guideway_resources::mirror::source_of;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::PolicyTarget;

use crate::index::target_key;
use crate::view::StateView;

/// The policies of `kind` for the whole `target`, or for exactly this `section`, the oldest first.
pub(crate) fn of_target<'a>(
    state: &'a dyn StateView,
    kind: Kind,
    target: &ObjectKey,
    section: Option<&str>,
) -> impl Iterator<Item = &'a Object> {
    let wanted = move |found: &PolicyTarget| found.section_name.as_deref() == section;
    of_kind(state, kind, target).filter(move |object| targets(object, target).any(wanted))
}

/// The policies of `kind` for a target or its sections, in order of precedence.
fn of_kind<'a>(state: &'a dyn StateView, kind: Kind, target: &ObjectKey) -> impl Iterator<Item = &'a Object> {
    let policies = state.index().policies_of_target.iter_of(target);
    let keys = policies.filter(move |policy| policy.key.kind == kind);
    let source = state.get(target).map(|target| source_of(target.meta()));
    keys.filter_map(|policy| state.get(&policy.key))
        .filter(move |policy| source.is_none_or(|source| source_of(policy.meta()) == source))
}

/// The entries of a policy for a target.
fn targets<'a>(object: &'a Object, target: &'a ObjectKey) -> impl Iterator<Item = &'a PolicyTarget> {
    let policy = object.as_policy();
    policy.into_iter().flat_map(move |policy| {
        let targets = policy.targets.iter();
        targets.filter(move |found| target_key(found, &policy.metadata.namespace).as_ref() == Some(target))
    })
}
