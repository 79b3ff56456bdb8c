//! The rules for a changed service that depend on its stored version or on other objects. A rollback skips them.

use std::collections::BTreeSet;

use guideway_resources::name::Name;
use guideway_resources::resource::ExposedService;
use guideway_resources::validation::{Cause, CauseReason};
use guideway_resources::{Kind, Object, ObjectKey, parts};
use guideway_state::State;
use guideway_status::condition::enumerate;
use guideway_status::index::target_key;
use guideway_status::view::StateView;

use super::Planner;
use crate::catalog::Resource;
use crate::http::status::Status;
use crate::rest::services::{self, as_service};

impl Planner<'_> {
    /// Checks a service that has the parts `before`, and is to have those of `after`.
    pub(super) fn admit(&self, service: &ExposedService, before: &[&Object], after: &[Object]) -> Result<(), Status> {
        let key = Name::of(&service.metadata).key(Kind::ExposedService);
        let stored = self.state.get(&key).and_then(as_service);
        let admitted = guideway_expose::admit(service, stored.map(|stored| &**stored), self.options.naming);
        admitted.map_err(|error| services::refusal(&key.name, error))?;
        check_address_pool(self.state, service)?;
        // A plain object that the caller deletes, and that a part takes over, may have policies too.
        let mut before = before.to_vec();
        let taken_over = after
            .iter()
            .map(Object::key)
            .filter(|part| self.request_for(part).is_some());
        before.extend(taken_over.filter_map(|part| self.state.get(&part)));
        self.check_policies_stay(&key, &before, &Vec::from_iter(after))
    }

    /// Refuses to replace a listener or a route that a separate policy names, because its successor would lack that policy.
    fn check_policies_stay(&self, key: &ObjectKey, before: &[&Object], after: &[&Object]) -> Result<(), Status> {
        let (before, after) = (attachment_points(before), attachment_points(after));
        for (object, section) in before.difference(&after) {
            let is_alike = |(_, other): &&(ObjectKey, Option<String>)| other.is_some() == section.is_some();
            let Some((successor, new_section)) = after.difference(&before).find(is_alike) else {
                continue;
            };
            let Some(policy) = self.separate_policy(object, section.as_ref()) else {
                continue;
            };
            let (old, new) = match (section, new_section) {
                (Some(old), Some(new)) => (format!("listener {old:?}"), format!("listener {new:?}")),
                _ => (object.to_string(), successor.to_string()),
            };
            return Err(Status::collision(format!(
                "exposedservice/{}: {policy} applies to {old}, and would not apply to {new}, which replaces it; change the \
                 policy's targetRefs in the same `guideway apply`, or delete the policy",
                key.name
            )));
        }
        Ok(())
    }

    /// A policy for exactly this object or listener that is no part, and that the caller leaves as it is.
    fn separate_policy(&self, object: &ObjectKey, section: Option<&String>) -> Option<ObjectKey> {
        let policies = StateView::index(self.state).policies_of_target.iter_of(object);
        let mut policies = policies.filter_map(|policy| self.state.get(&policy.key));
        let applies = |policy: &&Object| {
            let mut targets = policy.as_policy().into_iter().flat_map(|policy| policy.targets);
            let names_it = targets.any(|target| {
                target_key(target, &object.namespace).as_ref() == Some(object)
                    && target.section_name.as_ref() == section
            });
            names_it && parts::labelled_service(policy).is_none() && self.request_for(&policy.key()).is_none()
        };
        policies.find(applies).map(Object::key)
    }
}

/// The routes and listeners among some parts.
fn attachment_points(parts: &[&Object]) -> BTreeSet<(ObjectKey, Option<String>)> {
    let mut points = BTreeSet::new();
    for part in parts {
        if let Object::Gateway(gateway) = part {
            let listeners = gateway.spec.listeners.iter();
            points.extend(listeners.map(|listener| (part.key(), Some(listener.name.clone()))));
        } else if part.as_route().is_some() {
            points.insert((part.key(), None));
        }
    }
    points
}

/// Refuses to pick among address pools by their names: one may be public, and the other private.
fn check_address_pool(state: &State, service: &ExposedService) -> Result<(), Status> {
    let gateway = Name::of(&service.metadata).key(Kind::Gateway);
    let has_any = matches!(state.get(&gateway), Some(Object::Gateway(stored)) if stored.spec.addresses.is_empty());
    let joins = service.spec.is_site() && state.has_sites(&gateway.namespace);
    if has_any || joins || !service.spec.addresses.is_empty() {
        return Ok(());
    }
    let Some(pools) = state.tied_address_pools(&gateway) else {
        return Ok(());
    };
    let cause = Cause {
        field: "spec.addresses".to_owned(),
        reason: CauseReason::FieldValueRequired,
        message: format!(
            "is required, because the IPAddressPools {} have the same priority; name one of them, or give one a priority",
            enumerate(&pools, ", ")
        ),
    };
    let resource = Resource::stored(Kind::ExposedService);
    Err(Status::invalid(&resource, &gateway.name, vec![cause]))
}
