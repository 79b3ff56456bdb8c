//! Checks cross-namespace references against ReferenceGrants.

use guideway_resources::kind::Kind;
use guideway_resources::mirror::source_of;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};

use crate::view::StateView;

/// Whether `from` may reference the object `name` of this group and kind. Always true within a namespace. Does not look
/// up the object, so the result cannot reveal whether it exists.
pub(crate) fn permits(state: &dyn StateView, from: &ObjectKey, kind: (&str, &str), name: &Name) -> bool {
    if from.namespace == name.namespace {
        return true;
    }
    let info = from.kind.info();
    let source = state.get(from).and_then(|object| source_of(object.meta()));
    let grants = state.list(Kind::ReferenceGrant, Some(&name.namespace), None);
    let mut grants = grants.filter(|grant| source_of(grant.meta()) == source);
    grants.any(|object| match object {
        Object::ReferenceGrant(grant) => grant.allows((info.group, info.name), &from.namespace, kind, &name.name),
        _ => false,
    })
}

/// The remedy for a reference that is not permitted.
pub(crate) fn not_permitted(from: &ObjectKey, name: &Name) -> String {
    format!(
        "it is in another namespace, and no ReferenceGrant in {:?} permits the reference from {} of namespace {:?}",
        name.namespace,
        from.kind.info().name,
        from.namespace
    )
}
