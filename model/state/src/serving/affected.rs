//! Finds the routes that an object or a write can affect.

use std::collections::BTreeSet;

use guideway_compiler::affected::Affected;
use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey, spec_equal};
use guideway_status::index::target_key;
use imbl::ordmap::DiffItem;

use super::overview::routes;
use crate::state::State;

/// The routes that depend on an object.
pub fn routes_using(state: &State, object: &Object) -> BTreeSet<ObjectKey> {
    let (key, mut affected) = (object.key(), Affected::default());
    affected.by_change(state, None, Some(object));
    let mut found = affected.routes;
    let owners = match key.kind {
        Kind::Gateway | Kind::ListenerSet => vec![key],
        Kind::ClientTrafficPolicy => targets(object),
        Kind::Secret | Kind::ConfigMap => {
            let users = state
                .index()
                .users_of_certificate
                .of(&key)
                .filter_map(|user| state.get(user));
            users
                .flat_map(|user| targets(user).into_iter().chain([user.key()]))
                .collect()
        }
        Kind::ExposedService => vec![Name::of_key(&key).key(Kind::Gateway)],
        Kind::ResourceQuota | Kind::IpAddressPool | Kind::KubernetesSource => {
            let namespace = Some(key.namespace.as_str()).filter(|name| !name.is_empty());
            return routes(state, namespace).map(Object::key).collect();
        }
        _ => Vec::new(),
    };
    found.extend(owners.into_iter().flat_map(|owner| attached(state, owner)));
    found.retain(|key| state.get(key).is_some_and(|object| object.as_route().is_some()));
    found
}

/// The routes of either state that may serve differently in the other.
pub(super) fn affected_routes(before: &State, after: &State) -> BTreeSet<ObjectKey> {
    let (mut found, index) = (BTreeSet::new(), before.index());
    for difference in before.objects().diff(after.objects()) {
        let (key, old, new) = match difference {
            DiffItem::Add(key, new) => (key, None, Some(new)),
            DiffItem::Remove(key, old) => (key, Some(old), None),
            DiffItem::Update { old, new } => (old.0, Some(old.1), Some(new.1)),
        };
        // Each new route changes its Gateway's status, which must not bring in all the others.
        let is_relevant = match key.kind {
            Kind::Gateway | Kind::ListenerSet | Kind::ResourceQuota | Kind::IpAddressPool | Kind::KubernetesSource => {
                old.zip(new).is_none_or(|(old, new)| !spec_equal(old, new))
                    || index.claims_of(key) != after.index().claims_of(key)
            }
            _ => true,
        };
        if is_relevant {
            found.extend(old.into_iter().flat_map(|old| routes_using(before, old)));
            found.extend(new.into_iter().flat_map(|new| routes_using(after, new)));
        }
    }
    // A new listener takes its hostname from the wildcard listeners of its port.
    for (socket, name) in index.names.differing(&after.index().names) {
        for claim in index.concerned(socket, name) {
            found.extend(attached(before, claim.rank.owner.clone()));
        }
    }
    found
}

/// The routes that name a ListenerSet, or a Gateway or one of its ListenerSets.
fn attached(state: &State, owner: ObjectKey) -> impl Iterator<Item = ObjectKey> {
    let (index, is_gateway) = (state.index(), owner.kind == Kind::Gateway);
    let sets = index
        .sets_of_gateway
        .iter_of(&Name::of_key(&owner))
        .filter(move |_| is_gateway);
    let parents = sets.map(|set| set.key(Kind::ListenerSet)).chain([owner]);
    parents
        .flat_map(|parent| index.routes_of_parent.iter_of(&parent))
        .cloned()
}

pub(super) fn targets(object: &Object) -> Vec<ObjectKey> {
    let targets = object.as_policy().into_iter().flat_map(|policy| policy.targets);
    targets
        .filter_map(|target| target_key(target, &object.meta().namespace))
        .collect()
}

/// The routes, Gateways and ListenerSets of `after` that `before` lacks, or has with another UID.
pub fn created_between(before: &State, after: &State) -> BTreeSet<ObjectKey> {
    let created = before
        .objects()
        .diff(after.objects())
        .filter_map(|difference| match difference {
            DiffItem::Add(_, new) => Some(new),
            DiffItem::Update { old, new } if old.1.meta().uid != new.1.meta().uid => Some(new.1),
            DiffItem::Update { .. } | DiffItem::Remove(..) => None,
        });
    let has_traffic =
        |object: &&Object| object.as_route().is_some() || matches!(object.kind(), Kind::Gateway | Kind::ListenerSet);
    created.filter(has_traffic).map(Object::key).collect()
}
