//! The writes to parts that follow from a write to their service.

use std::collections::BTreeSet;
use std::sync::Arc;

use guideway_expose::{MANAGER, has_no_settings};
use guideway_resources::meta::ObjectMeta;
use guideway_resources::name::Name;
use guideway_resources::object::spec_equal;
use guideway_resources::parts::{self, IMPORT_LABEL, LABEL, NO_LOOPBACK, PREVIOUS_CERTIFICATE};
use guideway_resources::resource::{ExposedService, Gateway};
use guideway_resources::validation::{Cause, CauseReason};
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::{Command, State};
use guideway_status::condition::enumerate;
use guideway_status::index::target_key;
use guideway_status::view::StateView;
use guideway_wire::change_set::ApplyResult;

use super::{Planner, Role, delete, named, put};
use crate::auth::authorization;
use crate::catalog::{Resource, Verb};
use crate::http::status::Status;
use crate::rest::managed_fields;
use crate::rest::services::{self, as_service};

impl Planner<'_> {
    /// Makes the parts equal the expansion of the service that is written at `place`.
    pub(super) fn write_service(&mut self, key: &ObjectKey, place: usize) -> Result<(), Status> {
        let Some(service) = self.requested[place].written().and_then(as_service).cloned() else {
            return Ok(());
        };
        let naming = self.options.naming;
        let invalid = |error| services::refusal(&key.name, error);
        let expansion = guideway_expose::expand(&service, naming).map_err(invalid)?;
        let stored = self.state.parts_of(key);
        if !self.is_rollback {
            let imported = self.imported.iter().filter(|object| object.name == key.name);
            let stored = Vec::from_iter(
                imported
                    .filter_map(|object| self.state.get(object))
                    .chain(stored.iter().copied()),
            );
            guideway_expose::admit(&service, self.service_before(key).as_deref(), naming).map_err(invalid)?;
            check_address_pool(self.state, &service)?;
            let wanted = Vec::from_iter(expansion.parts.iter().map(|part| &part.object));
            self.check_policies_stay(key, &stored, &wanted)?;
        }
        let owner = self.prepare_service(key, place);
        let step = &self.requested[place];
        self.warnings
            .extend(expansion.warnings.iter().map(|text| step.labelled(text)));
        let wanted = BTreeSet::from_iter(expansion.parts.iter().map(|part| part.object.key()));
        for part in expansion.parts {
            self.write_part(place, &service, owner.as_ref(), part)?;
        }
        for obsolete in stored.into_iter().filter(|part| !wanted.contains(&part.key())) {
            self.delete_part(place, &service, obsolete)?;
        }
        let mut steps = self.derived.get(&place).into_iter().flatten();
        let changes_part = steps.any(|step| step.result != ApplyResult::Unchanged);
        let step = &mut self.requested[place];
        if step.result != ApplyResult::Created && changes_part {
            step.result = ApplyResult::Configured;
        }
        Ok(())
    }

    /// The metadata of the service that is written at `place`, as the owner of its parts.
    pub(super) fn prepare_service(&self, key: &ObjectKey, place: usize) -> Option<ObjectMeta> {
        let (state, step) = (self.state, &self.requested[place]);
        let uid = match &step.command {
            Command::Create { uid, .. } => uid,
            _ => &state.get(key)?.meta().uid,
        };
        Some(ObjectMeta {
            uid: uid.clone(),
            ..named(key).metadata
        })
    }

    fn write_part(
        &mut self,
        place: usize,
        service: &Arc<ExposedService>,
        owner: Option<&ObjectMeta>,
        part: guideway_expose::Part,
    ) -> Result<(), Status> {
        let (state, mut object) = (self.state, part.object);
        let key = object.key();
        let stored = state.get(&key);
        self.claim_name(&key, &service.metadata.name)?;
        if let Some(stored) = stored {
            keep_additions(&mut object, stored);
            keep_certificate(state, &mut object, stored, service.spec.acme);
        }
        if key.kind == Kind::Gateway {
            self.keep_imported_addresses(&mut object);
        }
        parts::set_owner(&mut object, owner);
        let mut command = put(state, object);
        let request = self.requested[place].target.clone();
        authorization::restrict_endpoints(state, &request, &mut command)?;
        let (Command::Create { object, .. } | Command::Replace { object, .. }) = &mut command else {
            return Ok(());
        };
        if key.kind == Kind::Backend {
            self.copy_restricted_names(place, object.meta());
        }
        let same = stored
            .filter(|stored| spec_equal(stored, object) && stored.meta().annotations == object.meta().annotations);
        match same {
            Some(stored) if stored.meta().owner_references == object.meta().owner_references => {
                stored.clone_into(object)
            }
            Some(_) => managed_fields::set_applied(object, part.manifest, MANAGER)?,
            None => {
                let target = request.of(&key);
                if stored.is_none() {
                    authorization::check_in(state, &target, Verb::Create.as_str(), "")?;
                } else {
                    authorization::check_in(state, &target, Verb::Patch.as_str(), &key.name)?;
                }
                authorization::check_grant(state, &request, object)?;
                managed_fields::set_applied(object, part.manifest, MANAGER)?;
            }
        }
        let step = self.derive(place, command, Role::Part(Arc::clone(service)));
        // The version of a service covers its parts.
        step.is_proposed = step.result != ApplyResult::Unchanged;
        Ok(())
    }

    /// Fails if another object has the name of a part. One that the caller deletes is taken over instead, so that its sessions stay.
    fn claim_name(&mut self, part: &ObjectKey, service: &str) -> Result<(), Status> {
        let is_own = |stored: &Object| parts::labelled_service(stored).is_some_and(|key| key.name == service);
        match self.places.get(part).map(|place| &mut self.requested[*place]) {
            Some(step) if step.written().is_none() => {
                step.is_proposed = false;
                Ok(())
            }
            None if self.state.get(part).is_none_or(is_own) => Ok(()),
            _ => Err(Status::collision(format!(
                "{}/{} exists and is not part of an exposed service; choose another name, or change that object itself",
                part.kind.info().singular,
                part.name
            ))),
        }
    }

    fn copy_restricted_names(&mut self, place: usize, backend: &ObjectMeta) {
        if let Some(names) = backend.annotations.get(NO_LOOPBACK)
            && let Some(service) = self.requested[place].written_mut()
        {
            service
                .meta_mut()
                .annotations
                .insert(NO_LOOPBACK.to_owned(), names.clone());
        }
    }

    /// Deletes the parts of the service whose deletion is at `place`. Those that the caller writes too become plain objects.
    pub(super) fn delete_service(&mut self, key: &ObjectKey, place: usize) -> Result<(), Status> {
        self.release_parts(key, place)
    }

    /// Deletes the parts of a service that goes, or with the option `orphans` leaves them as plain objects.
    pub(super) fn release_parts(&mut self, key: &ObjectKey, place: usize) -> Result<(), Status> {
        let service = self.service_before(key).unwrap_or_else(|| Arc::new(named(key)));
        for part in self.state.parts_of(key) {
            if !self.options.orphans {
                self.delete_part(place, &service, part)?;
            } else if self.request_for(&part.key()).is_none() {
                let target = self.requested[place].target.of(&part.key());
                authorization::check_in(self.state, &target, Verb::Patch.as_str(), &part.meta().name)?;
                let mut plain = part.clone();
                parts::set_owner(&mut plain, None);
                plain.meta_mut().labels.remove(LABEL);
                self.derive(place, put(self.state, plain), Role::Part(Arc::clone(&service)));
            }
        }
        Ok(())
    }

    /// Deletes a part, unless the caller writes or deletes it.
    fn delete_part(&mut self, place: usize, service: &Arc<ExposedService>, part: &Object) -> Result<(), Status> {
        let key = part.key();
        if self.request_for(&key).is_some() {
            return Ok(());
        }
        if !has_no_settings(part) {
            let target = self.requested[place].target.of(&key);
            authorization::check_in(self.state, &target, Verb::Delete.as_str(), &key.name)?;
        }
        self.derive(place, delete(part), Role::Part(Arc::clone(service)));
        Ok(())
    }

    /// Refuses to replace a listener or a route that a separate policy names, because its successor would lack that policy.
    pub(super) fn check_policies_stay(
        &self,
        key: &ObjectKey,
        before: &[&Object],
        after: &[&Object],
    ) -> Result<(), Status> {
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

/// Keeps what was added to a stored part and does not configure it: its metadata, and a request to renew a certificate.
fn keep_additions(part: &mut Object, stored: &Object) {
    let expanded = std::mem::replace(part.meta_mut(), stored.meta().clone());
    let meta = part.meta_mut();
    meta.annotations.remove(NO_LOOPBACK);
    meta.annotations.remove(Gateway::IPV4_ONLY);
    meta.labels.remove(IMPORT_LABEL);
    meta.labels.extend(expanded.labels);
    meta.annotations.extend(expanded.annotations);
    if let (Object::AcmeCertificate(certificate), Object::AcmeCertificate(stored)) = (part, stored) {
        Arc::make_mut(certificate).spec.renew_at = stored.spec.renew_at;
    }
}

/// Lets a Gateway that changes to ACME serve its earlier certificate until the order succeeds.
fn keep_certificate(state: &State, part: &mut Object, stored: &Object, is_acme: bool) {
    let secret_of = |object: &Object| {
        let Object::Gateway(gateway) = object else { return None };
        let mut references = gateway
            .spec
            .listeners
            .iter()
            .flat_map(|listener| &listener.tls)
            .flat_map(|tls| &tls.certificate_refs);
        Some(Name::new(&gateway.metadata.namespace, &references.next()?.name).key(Kind::Secret))
    };
    let (before, after) = (secret_of(stored), secret_of(part));
    let annotations = &mut part.meta_mut().annotations;
    if !is_acme || after.as_ref().is_none_or(|secret| state.get(secret).is_some()) {
        annotations.remove(PREVIOUS_CERTIFICATE);
    } else if let Some(before) = before.filter(|before| Some(before) != after.as_ref()) {
        annotations.insert(PREVIOUS_CERTIFICATE.to_owned(), before.name);
    }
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
