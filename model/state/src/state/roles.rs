//! The ClusterRoles that every cluster has.

use std::sync::Arc;

use guideway_resources::kind::Kind;
use guideway_resources::meta::{ObjectMeta, Uid};
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::ClusterRole;

use super::State;
use super::batch::Batch;
use crate::built_in_roles::{BUILT_IN_ROLES, rules_of};
use crate::outcome::Refusal;

/// Marks the ClusterRoles that every cluster has.
pub(super) const BUILT_IN_LABEL: &str = "guideway.dev/built-in";

impl State {
    /// Adds the built-in ClusterRoles to a new cluster. Their uids follow from the cluster's,
    /// so that every node makes the same ones.
    pub(super) fn add_built_in_roles(&mut self, batch: &mut Batch) {
        let cluster = self.cluster().cloned().unwrap_or_default();
        for name in BUILT_IN_ROLES {
            let mut metadata = ObjectMeta {
                name: name.to_owned(),
                ..ObjectMeta::default()
            };
            metadata.labels.insert(BUILT_IN_LABEL.to_owned(), "true".to_owned());
            let role = ClusterRole {
                metadata,
                rules: rules_of(name, self.level),
            };
            let uid = Uid(format!("{}-{name}", cluster.0));
            self.insert_new(batch, Object::ClusterRole(Arc::new(role)), uid);
        }
    }

    /// Gives the built-in ClusterRoles the rules of the level that was reached.
    pub(super) fn renew_built_in_roles(&mut self, batch: &mut Batch) {
        for name in BUILT_IN_ROLES {
            let key = ObjectKey {
                kind: Kind::ClusterRole,
                namespace: String::new(),
                name: name.to_owned(),
            };
            if let Some(Object::ClusterRole(role)) = self.get(&key) {
                let role = ClusterRole {
                    rules: rules_of(name, self.level),
                    ..ClusterRole::clone(role)
                };
                self.put(batch, Object::ClusterRole(Arc::new(role)));
            }
        }
    }
}

/// Whether this kind affects authentication or authorization.
pub(super) fn affects_access(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::Role
            | Kind::ClusterRole
            | Kind::RoleBinding
            | Kind::ClusterRoleBinding
            | Kind::ApiToken
            | Kind::OidcProvider
    )
}

pub(super) fn is_built_in_role(name: &str) -> bool {
    BUILT_IN_ROLES.contains(&name)
}

/// Refuses changes to a built-in role's rules, so that its name means the same in every cluster.
pub(super) fn check_built_in_role(stored: &Object, written: &Object) -> Result<(), Refusal> {
    let key: ObjectKey = stored.key();
    match (stored, written) {
        (Object::ClusterRole(old), Object::ClusterRole(new))
            if is_built_in_role(&key.name) && old.rules != new.rules =>
        {
            Err(Refusal::Forbidden {
                key,
                message: "the rules of this ClusterRole are built in and cannot change; \
                          create another ClusterRole and bind that"
                    .to_owned(),
            })
        }
        _ => Ok(()),
    }
}
