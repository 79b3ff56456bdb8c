//! Lets new services take the place of the objects that `guideway import` has printed for them.

use std::collections::BTreeSet;

use guideway_resources::mirror::PREVIOUS_ADDRESSES;
use guideway_resources::{Kind, Object, ObjectKey, parts};
use guideway_state::State;
use guideway_status::index::{backend_key, parent_key, target_key};
use guideway_status::view::StateView;

use super::{Planner, Role, Step, delete};
use crate::auth::authorization;
use crate::catalog::Verb;
use crate::http::status::Status;

/// Puts the deletions of the replaced objects first, and returns those. A part takes over the one that has its name.
pub(super) fn delete_replaced(state: &State, requested: &mut Vec<Step>) -> Result<BTreeSet<ObjectKey>, Status> {
    let named = BTreeSet::from_iter(requested.iter().map(Step::key));
    let is_imported = |key: &ObjectKey| {
        let object = state.get(key).filter(|_| !named.contains(key));
        object.is_some_and(|object| {
            object.meta().labels.contains_key(parts::IMPORT_LABEL) && parts::labelled_service(object).is_none()
        })
    };
    let is_new_service = |step: &&Step| {
        step.written().is_some() && step.key().kind == Kind::ExposedService && state.get(&step.key()).is_none()
    };
    let namesakes = (requested.iter().filter(is_new_service))
        .flat_map(|step| parts::KINDS.map(|kind| ObjectKey { kind, ..step.key() }));
    let mut replaced = BTreeSet::from_iter(namesakes.filter(is_imported));
    let mut pending = Vec::from_iter(replaced.iter().cloned());
    while let Some(key) = pending.pop() {
        for other in [references(state, &key), referrers(state, &key)].concat() {
            if !replaced.contains(&other) && is_imported(&other) && is_left_over(state, &other, &replaced) {
                replaced.insert(other.clone());
                pending.push(other);
            }
        }
    }
    let mut deletions = Vec::new();
    for object in replaced.iter().filter_map(|key| state.get(key)) {
        let (key, is_route) = (object.key(), |key: &ObjectKey| state.route(key).is_some());
        if let Some(route) = referrers(state, &key)
            .iter()
            .find(|other| is_route(other) && !replaced.contains(other) && !named.contains(other))
        {
            return Err(Status::collision(format!(
                "a service would replace the imported {key}, which {route} uses too; replace that in the same change, or choose another name"
            )));
        }
        let target = requested[0].target.of(&key);
        authorization::check_in(state, &target, Verb::Delete.as_str(), &key.name)?;
        let mut step = Step::requested(state, key.to_string(), target, delete(object));
        step.role = Role::Leftover;
        deletions.push(step);
    }
    requested.splice(..0, deletions);
    Ok(replaced)
}

/// Whether an object has nothing left to do without the replaced ones.
fn is_left_over(state: &State, key: &ObjectKey, replaced: &BTreeSet<ObjectKey>) -> bool {
    let are_replaced = |keys: &[ObjectKey], is_wanted: &dyn Fn(&ObjectKey) -> bool| {
        keys.iter()
            .filter(|key| is_wanted(key))
            .all(|key| replaced.contains(key))
    };
    match key.kind {
        Kind::Gateway | Kind::Backend => are_replaced(&referrers(state, key), &|user| state.route(user).is_some()),
        _ if state.route(key).is_some() => {
            let references = references(state, key);
            are_replaced(&references, &|parent| parent.kind == Kind::Gateway)
                || are_replaced(&references, &|one| one.kind != Kind::Gateway)
        }
        _ => are_replaced(&references(state, key), &|_| true),
    }
}

/// The parents and backends of a route, or the targets of a policy.
fn references(state: &State, key: &ObjectKey) -> Vec<ObjectKey> {
    let namespace = &key.namespace;
    if let Some(route) = state.route(key) {
        let parents = route
            .spec
            .parent_refs
            .iter()
            .filter_map(|parent| parent_key(parent, namespace));
        let backends = route
            .spec
            .backend_refs()
            .iter()
            .filter_map(|backend| backend_key(backend, namespace));
        return parents.chain(backends).collect();
    }
    let targets = state
        .get(key)
        .and_then(Object::as_policy)
        .into_iter()
        .flat_map(|policy| policy.targets);
    targets.filter_map(|target| target_key(target, namespace)).collect()
}

/// The routes and policies that refer to an object.
fn referrers(state: &State, key: &ObjectKey) -> Vec<ObjectKey> {
    let index = StateView::index(state);
    let routes = index
        .routes_of_parent
        .iter_of(key)
        .chain(index.routes_of_backend.iter_of(key));
    let policies = index.policies_of_target.iter_of(key).map(|policy| &policy.key);
    routes.chain(policies).cloned().collect()
}

impl Planner<'_> {
    /// Lets a new Gateway reclaim the addresses of the imported one on which its service's routes were.
    pub(super) fn keep_imported_addresses(&self, gateway: &mut Object) {
        let key = gateway.key();
        let namesakes = self
            .imported
            .iter()
            .filter(|object| object.name == key.name && self.state.get(&key).is_none());
        let routes = namesakes.flat_map(|object| [referrers(self.state, object), vec![object.clone()]].concat());
        let mut parents = routes.flat_map(|route| references(self.state, &route));
        if let Some(Object::Gateway(old)) =
            parents.find_map(|parent| self.state.get(&parent).filter(|_| parent.kind == Kind::Gateway))
            && old.spec.addresses.is_empty()
        {
            let addresses = Vec::from_iter(old.status.addresses.iter().map(|address| address.value.as_str()));
            gateway
                .meta_mut()
                .annotations
                .insert(PREVIOUS_ADDRESSES.to_owned(), addresses.join(","));
        }
    }
}
