//! The write to a service that follows from writes to its parts.

use std::collections::BTreeMap;
use std::sync::Arc;

use guideway_expose::Mismatch;
use guideway_resources::meta::ObjectMeta;
use guideway_resources::parts::{self, LABEL};
use guideway_resources::resource::ExposedService;
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::Command;

use super::{Group, Planner, Role, Step, delete, named, put};
use crate::http::status::Status;
use crate::rest::services::{self, as_service};

impl Planner<'_> {
    /// Makes the service the one that has exactly the parts after the group's writes. Further steps follow the one at `place`.
    pub(super) fn write_parts(&mut self, key: &ObjectKey, group: &Group, place: usize) -> Result<(), Status> {
        let after = self.parts_after(key, group);
        let after = Vec::from_iter(after.values());
        let stored = self.state.get(key);
        let written = group.service.and_then(|place| self.requested[place].written());
        let base = written.or(stored).and_then(as_service).cloned();
        if written.is_some() && !self.is_rollback {
            let part = self.requested[group.parts[0]].key();
            if base
                .as_ref()
                .is_some_and(|base| guideway_expose::mismatch(base, &after).is_some())
            {
                return Err(Status::collision(format!(
                    "{part} is a part of {key}, and this change has both; put its settings into the service, and remove it"
                )));
            }
        }
        let is_gone = |part: &&Object| part.as_policy().is_some() || part.kind() == Kind::AcmeCertificate;
        if after.iter().all(is_gone) {
            return self.delete_emptied(key, group, place);
        }
        let start = base.clone().unwrap_or_else(|| Arc::new(named(key)));
        let service = match guideway_expose::collapse(&start, &after) {
            Ok(service) => service,
            // They stay plain objects.
            Err(_) if base.is_none() => return Ok(()),
            Err(mismatch) => return Err(cannot_say(key, &mismatch)),
        };
        if let Some(base) = base.as_deref().filter(|_| !self.is_rollback) {
            let admitted = guideway_expose::admit(&service, Some(base), self.options.naming);
            admitted.map_err(|error| services::refusal(&key.name, error))?;
            self.check_policies_stay(key, &self.state.parts_of(key), &after)?;
        }
        if let Some(owner) = self.store_service(key, group, place, service) {
            self.adopt(key, group, place, &owner);
        }
        Ok(())
    }

    fn parts_after(&self, key: &ObjectKey, group: &Group) -> BTreeMap<ObjectKey, Object> {
        let stored = self.state.parts_of(key).into_iter();
        let mut after = BTreeMap::from_iter(stored.map(|part| (part.key(), part.clone())));
        for step in group.parts.iter().map(|place| &self.requested[*place]) {
            match step.written() {
                Some(part) => after.insert(step.key(), part.clone()),
                None => after.remove(&step.key()),
            };
        }
        after
    }

    /// Deletes a service whose Gateway, routes and Backend the caller deletes.
    fn delete_emptied(&mut self, key: &ObjectKey, group: &Group, place: usize) -> Result<(), Status> {
        if let Some(place) = group.service {
            self.requested[place].is_proposed = false;
        }
        let Some(stored) = self.state.get(key) else {
            return Ok(());
        };
        self.derive(place, delete(stored), Role::Service);
        self.release_parts(key, place)
    }

    /// Writes the service, and returns the metadata for the owner of its parts.
    fn store_service(
        &mut self,
        key: &ObjectKey,
        group: &Group,
        place: usize,
        service: ExposedService,
    ) -> Option<ObjectMeta> {
        let service = Object::from(Arc::new(service));
        if let Some(place) = group.service {
            *self.requested[place].written_mut()? = service;
            return self.prepare_service(key, place);
        }
        let state = self.state;
        if state.get(key) == Some(&service) {
            return Some(service.meta().clone());
        }
        let step = self.derive(place, put(state, service), Role::Service);
        let (Command::Create { uid, .. } | Command::Replace { uid: Some(uid), .. }) = &step.command else {
            return None;
        };
        Some(ObjectMeta {
            uid: uid.clone(),
            ..named(key).metadata
        })
    }

    /// Gives every part the service's label and its reference to it.
    fn adopt(&mut self, key: &ObjectKey, group: &Group, place: usize, owner: &ObjectMeta) {
        let state = self.state;
        let mark = |part: &mut Object| {
            part.meta_mut().labels.insert(LABEL.to_owned(), key.name.clone());
            parts::set_owner(part, Some(owner));
        };
        for &place in &group.parts {
            let step = &mut self.requested[place];
            if let Some(part) = step.written_mut() {
                mark(part);
                step.result = Step::requested(state, String::new(), step.target.clone(), step.command.clone()).result;
            }
        }
        let service = Arc::new(named(key));
        for stored in state.parts_of(key) {
            let mut part = stored.clone();
            mark(&mut part);
            if part != *stored && self.request_for(&part.key()).is_none() {
                self.derive(place, put(state, part), Role::Part(Arc::clone(&service)));
            }
        }
    }
}

fn cannot_say(service: &ObjectKey, mismatch: &Mismatch) -> Status {
    let ObjectKey { namespace, name, .. } = service;
    Status::collision(format!(
        "this changes a part of {service} in a way that the service cannot say: {mismatch}. Change the service instead, or make its \
         parts plain objects with `guideway delete exposedservice {name} -n {namespace} --cascade=orphan`"
    ))
}
