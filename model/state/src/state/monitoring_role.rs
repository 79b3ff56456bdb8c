//! The built-in ClusterRole `system:monitoring`, which exists from cluster level 7.

use std::sync::Arc;

use guideway_resources::level;
use guideway_resources::meta::{ObjectMeta, Uid};
use guideway_resources::object::Object;
use guideway_resources::resource::ClusterRole;

use super::State;
use super::batch::Batch;
use super::roles::BUILT_IN_LABEL;
use crate::built_in_roles::{MONITORING_ROLE, rules_of};
use crate::outcome::Refusal;

impl State {
    /// The level that introduced TrafficStats, ClosedSession and Certificate in the role `view`, and the role `system:monitoring`.
    pub const MONITORING: u32 = level::MONITORING;

    /// Adds the role at the level that has it. A ClusterRole of that name that a user created earlier stays as it is.
    pub(super) fn add_monitoring_role(&mut self, batch: &mut Batch) {
        if self.level < State::MONITORING {
            return;
        }
        let mut metadata = ObjectMeta {
            name: MONITORING_ROLE.to_owned(),
            ..ObjectMeta::default()
        };
        metadata.labels.insert(BUILT_IN_LABEL.to_owned(), "true".to_owned());
        let rules = rules_of(MONITORING_ROLE, self.level);
        let role = Object::ClusterRole(Arc::new(ClusterRole { metadata, rules }));
        if self.get(&role.key()).is_none() {
            let cluster = self.cluster().cloned().unwrap_or_default();
            self.insert_new(batch, role, Uid(format!("{}-{MONITORING_ROLE}", cluster.0)));
        }
    }

    /// Refuses to delete the built-in role (`written` is `None`) or to change its rules.
    pub(super) fn check_monitoring_role(&self, stored: &Object, written: Option<&Object>) -> Result<(), Refusal> {
        let Object::ClusterRole(old) = stored else {
            return Ok(());
        };
        let is_built_in = self.level >= State::MONITORING
            && old.metadata.name == MONITORING_ROLE
            && old.metadata.uid.0.ends_with(&format!("-{MONITORING_ROLE}"));
        if !is_built_in || matches!(written, Some(Object::ClusterRole(new)) if new.rules == old.rules) {
            return Ok(());
        }
        Err(Refusal::Forbidden {
            key: stored.key(),
            message: "this ClusterRole is built in and cannot be changed or deleted; change its bindings instead"
                .to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::fixture::{World, key};
    use guideway_plan::node::{Incarnation, NodeId};
    use guideway_resources::kind::Kind;

    #[test]
    fn finalizing_adds_the_role_and_protects_it() {
        let role = key(Kind::ClusterRole, "", MONITORING_ROLE);
        let mut world = World::at_level(6);
        assert!(world.state.get(&role).is_none());
        world.apply(Command::NodeUp {
            node: NodeId(1),
            incarnation: Incarnation(7),
            facts: crate::fixture::facts_at(7, "a"),
        });
        world.apply(Command::Finalize { level: 7 });
        let stored = world.state.get(&role).expect("added by Finalize");
        assert!(world.state.check_monitoring_role(stored, Some(stored)).is_ok());
        assert!(world.state.check_monitoring_role(stored, None).is_err());
    }
}
