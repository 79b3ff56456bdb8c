//! The parts of ExposedServices. The API derives them where a write is proposed, so the state machine only keeps them linked.

use std::collections::BTreeSet;

use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::parts;

use super::State;
use super::batch::Batch;
use crate::command::CollapsedService;
use crate::outcome::Refusal;

impl State {
    /// The objects that have a service's label, in the order of their deletion. The service need not be stored.
    pub fn parts_of(&self, service: &ObjectKey) -> Vec<&Object> {
        let mut found = Vec::new();
        for kind in parts::KINDS {
            let key = Name::of_key(service).key(kind);
            found.extend(self.get(&key));
            if matches!(kind, Kind::TcpRoute | Kind::UdpRoute | Kind::BackendTrafficPolicy) {
                // The routes of further ports and their policies have a hyphen and a number after the name.
                let before_digits = Name::new(&service.namespace, &format!("{}-0", service.name)).key(kind);
                let after_digits = Name::new(&service.namespace, &format!("{}-:", service.name)).key(kind);
                found.extend(self.objects.range(before_digits..after_digits).map(|(_, part)| part));
            }
        }
        found.retain(|object| parts::labelled_service(object).as_ref() == Some(service));
        found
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
