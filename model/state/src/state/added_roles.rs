//! The built-in ClusterRoles that later cluster levels added: `system:monitoring` and `maintainer`.

use std::sync::Arc;

use guideway_resources::meta::{ObjectMeta, Uid};
use guideway_resources::object::Object;
use guideway_resources::resource::ClusterRole;

use super::State;
use super::batch::Batch;
use super::roles::BUILT_IN_LABEL;
use crate::built_in_roles::{ADDED_ROLES, rules_of};
use crate::outcome::Refusal;

impl State {
    /// Adds or renews the roles of this level. A ClusterRole of such a name that a user created earlier stays as it is.
    pub(super) fn add_later_roles(&mut self, batch: &mut Batch) {
        let level = self.level;
        for (name, _) in ADDED_ROLES.into_iter().filter(|(_, since)| level >= *since) {
            let mut metadata = ObjectMeta {
                name: name.to_owned(),
                ..ObjectMeta::default()
            };
            metadata.labels.insert(BUILT_IN_LABEL.to_owned(), "true".to_owned());
            let rules = rules_of(name, level);
            let role = Object::ClusterRole(Arc::new(ClusterRole {
                metadata,
                rules: rules.clone(),
            }));
            match self.get(&role.key()) {
                None => {
                    let cluster = self.cluster().cloned().unwrap_or_default();
                    self.insert_new(batch, role, Uid(format!("{}-{name}", cluster.0)));
                }
                Some(Object::ClusterRole(old)) if self.is_added_role(old) && old.rules != rules => {
                    let renewed = ClusterRole {
                        rules,
                        ..ClusterRole::clone(old)
                    };
                    self.put(batch, Object::ClusterRole(Arc::new(renewed)));
                }
                Some(_) => {}
            }
        }
    }

    fn is_added_role(&self, role: &ClusterRole) -> bool {
        let ObjectMeta { name, uid, .. } = &role.metadata;
        ADDED_ROLES
            .iter()
            .any(|(added, since)| added == name && self.level >= *since)
            && uid.0.ends_with(&format!("-{name}"))
    }

    /// Refuses to delete such a role (`written` is `None`) or to change its rules.
    pub(super) fn check_added_role(&self, stored: &Object, written: Option<&Object>) -> Result<(), Refusal> {
        let Object::ClusterRole(old) = stored else {
            return Ok(());
        };
        if !self.is_added_role(old) || matches!(written, Some(Object::ClusterRole(new)) if new.rules == old.rules) {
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
    fn finalizing_adds_each_role_and_protects_it() {
        for (name, level) in ADDED_ROLES {
            let role = key(Kind::ClusterRole, "", name);
            let mut world = World::at_level(level - 1);
            assert!(world.state.get(&role).is_none());
            world.apply(Command::NodeUp {
                node: NodeId(1),
                incarnation: Incarnation(7),
                facts: crate::fixture::facts_at(level, "a"),
            });
            world.apply(Command::Finalize { level });
            let stored = world.state.get(&role).expect("added by Finalize");
            assert!(world.state.check_added_role(stored, Some(stored)).is_ok());
            assert!(world.state.check_added_role(stored, None).is_err());
        }
    }
}
