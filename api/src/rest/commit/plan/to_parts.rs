//! The writes to parts that follow from a write to their service.

use std::collections::BTreeSet;
use std::sync::Arc;

use guideway_expose::{Expansion, QUALIFIED_PARTS, has_no_settings};
use guideway_resources::meta::ObjectMeta;
use guideway_resources::object::spec_equal;
use guideway_resources::parts::{self, LABEL, NO_LOOPBACK};
use guideway_resources::resource::ExposedService;
use guideway_resources::{Kind, Object, ObjectKey, level};
use guideway_state::{Command, Refusal};
use guideway_wire::change_set::ApplyResult;

use super::{Planner, Role, carried_over, delete, put};
use crate::auth::authorization;
use crate::catalog::Verb;
use crate::http::errors::refused;
use crate::http::status::Status;
use crate::request::target::Target;
use crate::rest::services::{self, as_service};

/// The write to a service that the writes to its parts follow.
struct ServiceWrite {
    /// Its place in the list.
    place: usize,
    service: Arc<ExposedService>,
    request: Target,
    /// Whether a role grants it on `exposedservices`. Otherwise each part that changes needs its own permission.
    is_granted: bool,
}

impl Planner<'_> {
    /// Makes the parts equal the expansion of the service that is written at `place`.
    pub(super) fn write_service(&mut self, place: usize, mut service: Arc<ExposedService>) -> Result<(), Status> {
        let state = self.state;
        let key = self.requested[place].key();
        let expansion = self.expand_with_free_names(&mut service)?;
        let stored = state.parts_of(&key);
        if !self.is_rollback {
            self.admit(&service, &stored, &expansion.parts)?;
        }
        let step = &mut self.requested[place];
        self.warnings
            .extend(expansion.warnings.iter().map(|text| step.labelled(text)));
        services::outdate_last_applied(&mut service);
        if let Some(written) = step.written_mut() {
            *written = Arc::clone(&service).into();
        }
        let mut owner = service.metadata.clone();
        let verbs: &[Verb] = match &step.command {
            Command::Create { uid, .. } => {
                owner.uid = uid.clone();
                &[Verb::Create]
            }
            _ => {
                owner.uid = state
                    .get(&key)
                    .map(|stored| stored.meta().uid.clone())
                    .unwrap_or_default();
                &[Verb::Patch, Verb::Update]
            }
        };
        let write = self.service_write(place, service, verbs);
        let wanted = BTreeSet::from_iter(expansion.parts.iter().map(Object::key));
        for part in carried_over::add(state, &write.service, expansion.parts) {
            self.write_part(&write, &owner, part)?;
        }
        for obsolete in stored.into_iter().filter(|part| !wanted.contains(&part.key())) {
            self.delete_part(&write, obsolete)?;
        }
        self.claimed.extend(wanted);
        let mut steps = self.derived.get(&place).into_iter().flatten();
        let changes_part = steps.any(|step| step.result != ApplyResult::Unchanged);
        let step = &mut self.requested[place];
        if step.result != ApplyResult::Created && changes_part {
            step.result = ApplyResult::Configured;
        }
        Ok(())
    }

    fn service_write(&self, place: usize, service: Arc<ExposedService>, verbs: &[Verb]) -> ServiceWrite {
        let request = self.requested[place].target.of(&self.requested[place].key());
        ServiceWrite {
            place,
            service,
            is_granted: authorization::is_granted_on_service(self.state, &request, verbs),
            request,
        }
    }

    /// Expands a service. A part whose usual name another service has gets its qualified name, which the service then records.
    fn expand_with_free_names(&self, service: &mut Arc<ExposedService>) -> Result<Expansion, Status> {
        let expand = |service: &ExposedService| {
            let expansion = guideway_expose::expand(service, self.options.naming);
            expansion.map_err(|error| services::refusal(&service.metadata.name, error))
        };
        let mut expansion = expand(service)?;
        let name = service.metadata.name.clone();
        let is_taken = |part: &ObjectKey| {
            let holder = self.state.get(part).and_then(|stored| self.state.service_of(stored));
            self.claimed.contains(part) || holder.is_some_and(|holder| holder.meta().name != name)
        };
        let mut has_new_names = false;
        for part in expansion.parts.iter().map(Object::key).filter(is_taken) {
            has_new_names |= guideway_expose::qualify_part(&mut Arc::make_mut(service).metadata, part.kind, &part.name);
        }
        if service.metadata.annotations.contains_key(QUALIFIED_PARTS) && self.state.level() < level::READ_ONLY_PARTS {
            return Err(refused(Refusal::LevelTooLow {
                needed: level::READ_ONLY_PARTS,
                level: self.state.level(),
            }));
        }
        if has_new_names {
            expansion = expand(service)?;
        }
        Ok(expansion)
    }

    fn write_part(&mut self, write: &ServiceWrite, owner: &ObjectMeta, mut part: Object) -> Result<(), Status> {
        let state = self.state;
        let key = part.key();
        let stored = state.get(&key);
        self.claim_name(&key, &owner.name)?;
        parts::set_owner(&mut part, Some(owner));
        let mut command = put(state, part);
        authorization::restrict_endpoints(state, &write.request, &mut command)?;
        let (Command::Create { object, .. } | Command::Replace { object, .. }) = &mut command else {
            return Ok(());
        };
        if key.kind == Kind::Backend {
            self.copy_restricted_names(write.place, object.meta());
        }
        let same = stored
            .filter(|stored| spec_equal(stored, object) && stored.meta().annotations == object.meta().annotations);
        match same {
            Some(stored) if stored.meta().owner_references == object.meta().owner_references => {
                stored.clone_into(object);
            }
            Some(_) => {}
            None => {
                let verb = if stored.is_some() { Verb::Patch } else { Verb::Create };
                self.authorize(write, &key, verb)?;
                authorization::check_grant(state, &write.request, object)?;
                // No client manages a field of a part.
                object.meta_mut().managed_fields.clear();
            }
        }
        let step = self.derive(write.place, command, Role::Part(Arc::clone(&write.service)));
        // The version of a service covers its parts.
        step.is_proposed = step.result != ApplyResult::Unchanged;
        Ok(())
    }

    fn authorize(&self, write: &ServiceWrite, part: &ObjectKey, verb: Verb) -> Result<(), Status> {
        // A rule on a service does not cover a plain object that it would take over.
        let is_plain = self
            .state
            .get(part)
            .is_some_and(|stored| self.state.service_of(stored).is_none());
        if write.is_granted && !is_plain {
            return Ok(());
        }
        let verb_on_service = match self.requested[write.place].result {
            ApplyResult::Created => Verb::Create,
            ApplyResult::Deleted => Verb::Delete,
            ApplyResult::Configured | ApplyResult::Unchanged => Verb::Patch,
        };
        authorization::check_part(self.state, (&write.request, verb_on_service), (part, verb))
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
                "{}/{} exists and is not part of an exposed service; choose another name, change that object itself, or delete it \
                 in the same change, as `guideway apply --prune` does",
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

    /// Deletes the parts of the service whose deletion is at `place`, or with the option `orphans` leaves them as plain objects.
    pub(super) fn delete_service(&mut self, place: usize) -> Result<(), Status> {
        let state = self.state;
        let key = self.requested[place].key();
        let Some(service) = state.get(&key).and_then(as_service) else {
            return Err(refused(Refusal::NotFound(key)));
        };
        let write = self.service_write(place, Arc::clone(service), &[Verb::Delete]);
        for part in state.parts_of(&key) {
            if !self.options.orphans {
                self.delete_part(&write, part)?;
            } else if self.request_for(&part.key()).is_none() {
                self.authorize(&write, &part.key(), Verb::Patch)?;
                let mut plain = part.clone();
                parts::set_owner(&mut plain, None);
                plain.meta_mut().labels.remove(LABEL);
                self.derive(place, put(state, plain), Role::Part(Arc::clone(service)));
            }
        }
        Ok(())
    }

    /// Deletes a part, unless the caller writes or deletes it.
    fn delete_part(&mut self, write: &ServiceWrite, part: &Object) -> Result<(), Status> {
        let key = part.key();
        if self.request_for(&key).is_some() {
            return Ok(());
        }
        if !has_no_settings(part) {
            self.authorize(write, &key, Verb::Delete)?;
        }
        self.derive(write.place, delete(part), Role::Part(Arc::clone(&write.service)));
        Ok(())
    }
}
