//! The parts of ExposedServices. The API derives them where a write is proposed, so the state machine only keeps them linked.

use std::collections::BTreeSet;

use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::parts;

use super::State;
use super::batch::Batch;
use crate::command::{CollapsedService, Command};
use crate::outcome::Refusal;

impl State {
    /// The objects that have a service's label, in the order of their deletion. The service need not be stored.
    pub fn parts_of(&self, service: &ObjectKey) -> Vec<&Object> {
        let mut found = Vec::new();
        for kind in parts::KINDS {
            let key = Name::of_key(service).key(kind);
            found.extend(self.get(&key));
            if matches!(kind, Kind::TcpRoute | Kind::UdpRoute | Kind::BackendTrafficPolicy) {
                let qualified = parts::qualified_name(&service.name, &service.name);
                found.extend(self.get(&Name::new(&service.namespace, &qualified).key(kind)));
                // The routes of further ports and their policies have a hyphen and a number after the name.
                let before_digits = Name::new(&service.namespace, &format!("{}-0", service.name)).key(kind);
                let after_digits = Name::new(&service.namespace, &format!("{}-:", service.name)).key(kind);
                found.extend(self.objects.range(before_digits..after_digits).map(|(_, part)| part));
            }
        }
        found.retain(|object| parts::labelled_service(object).as_ref() == Some(service));
        found
    }

    /// The stored service that an object is a part of.
    pub fn service_of(&self, object: &Object) -> Option<&Object> {
        self.get(&parts::owner(object)?)
    }

    /// What messages call an object: its ExposedService if it is a part of one, and otherwise itself.
    pub fn subject_of(&self, key: &ObjectKey) -> ObjectKey {
        self.get(key).and_then(parts::owner).unwrap_or_else(|| key.clone())
    }

    /// The services whose label a Gateway has although they are not stored.
    pub fn unstored_services(&self) -> BTreeSet<ObjectKey> {
        let labelled = self.list(Kind::Gateway, None, None).filter_map(parts::labelled_service);
        labelled.filter(|service| self.get(service).is_none()).collect()
    }

    /// Gives a part the UID of its service, which is a new one if a rollback has restored both.
    pub(super) fn with_current_owner(&self, mut object: Object) -> Object {
        if self.level >= level::STORED_SERVICES
            && let Some(service) = parts::owner(&object).and_then(|service| self.get(&service))
        {
            parts::set_owner(&mut object, Some(service.meta()));
        }
        object
    }

    /// Refuses a command that deletes a part without its service. The API does not propose one, but the object may have become a part
    /// since. A write of a part needs no such check, because it names the version that it replaces.
    pub(super) fn check_deleted_parts(&self, command: &Command) -> Result<(), Refusal> {
        if self.level < level::READ_ONLY_PARTS {
            return Ok(());
        }
        let mut writes = Writes::default();
        writes.add(command);
        for key in writes.deleted_parts {
            let Some(part) = self.get(key) else { continue };
            if self
                .service_of(part)
                .is_some_and(|service| !writes.services.contains(&service.key()))
            {
                return Err(Refusal::Conflict {
                    key: key.clone(),
                    expected: None,
                    actual: part.meta().resource_version,
                });
            }
        }
        Ok(())
    }

    /// Makes plain objects of the parts that have outlived their service, so that exports and prunes see them. At level 12, a delete
    /// that raced with a change could leave one.
    pub(super) fn release_parts_without_service(&mut self, batch: &mut Batch) {
        let objects = parts::KINDS.into_iter().flat_map(|kind| self.list(kind, None, None));
        let left = objects.filter(|object| parts::owner(object).is_some() && self.service_of(object).is_none());
        for mut object in Vec::from_iter(left.cloned()) {
            parts::set_owner(&mut object, None);
            self.put(batch, object);
        }
    }

    /// Stores services for parts that exist. It bypasses quotas, because it adds nothing that their users have not written.
    pub(super) fn store_services(&mut self, batch: &mut Batch, services: Vec<CollapsedService>) -> Result<(), Refusal> {
        for collapsed in &services {
            self.check_parts_unchanged(collapsed)?;
        }
        for CollapsedService { service, .. } in services {
            let key = service.key();
            let stored = Vec::from_iter(self.parts_of(&key).into_iter().cloned());
            for mut part in stored {
                parts::set_owner(&mut part, Some(service.meta()));
                self.put(batch, part);
            }
            self.put(batch, service);
        }
        Ok(())
    }

    fn check_parts_unchanged(&self, collapsed: &CollapsedService) -> Result<(), Refusal> {
        let key = collapsed.service.key();
        if self.get(&key).is_some() {
            return Err(Refusal::AlreadyExists(key));
        }
        if CollapsedService::versions(&self.parts_of(&key)) == collapsed.parts {
            return Ok(());
        }
        Err(Refusal::Conflict {
            key,
            expected: None,
            actual: 0,
        })
    }
}

/// The services that a command writes or deletes, and the objects of the parts' kinds that it deletes.
#[derive(Default)]
struct Writes<'a> {
    services: BTreeSet<ObjectKey>,
    deleted_parts: Vec<&'a ObjectKey>,
}

impl<'a> Writes<'a> {
    fn add(&mut self, command: &'a Command) {
        match command {
            Command::Authored { command, .. } | Command::Provisional { command, .. } => self.add(command),
            Command::Together(commands) => commands.iter().for_each(|command| self.add(command)),
            Command::Replace { object, .. } if object.kind() == Kind::ExposedService => {
                self.services.insert(object.key());
            }
            Command::Delete { key, .. } if key.kind == Kind::ExposedService => {
                self.services.insert(key.clone());
            }
            Command::Delete { key, .. } if parts::KINDS.contains(&key.kind) => self.deleted_parts.push(key),
            _ => {}
        }
    }
}
