//! The changes of behaviour that finalizing would bring, so that an operator sees them before they happen.
//!
//! A new default begins at a new cluster level if it refuses a client who is served today, sends one elsewhere, or changes a setting in
//! force. Each such default has a function here, which names what it changes in one cluster.

use std::collections::BTreeMap;
use std::fmt;

use guideway_resources::object::ObjectKey;
use serde::{Deserialize, Serialize};

use crate::serving::{Sources, settings_of, subject_owners};
use crate::state::State;

/// A change to one listener or route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LevelChange {
    /// The listener or route, such as `TCPRoute shop/db`.
    pub object: String,
    /// Its behaviour after finalizing.
    pub change: String,
    /// The edit that keeps today's behaviour.
    pub remedy: String,
}

impl fmt::Display for LevelChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LevelChange { object, change, remedy } = self;
        write!(f, "{object}: {change}\n  To keep today's behaviour, {remedy}.")
    }
}

/// The changes that raising the cluster to `level` would make.
pub fn level_changes(state: &State, level: u32) -> Vec<LevelChange> {
    inherited_settings(state, &state.with_level(level.max(state.level())))
}

/// The settings that come into force once policies add up.
fn inherited_settings(before: &State, after: &State) -> Vec<LevelChange> {
    let mut changes = Vec::new();
    for key in subject_owners(before) {
        let today = settings_of(before, &key);
        for (subject, settings) in settings_of(after, &key) {
            let mut gained = BTreeMap::<ObjectKey, Vec<String>>::new();
            for (name, Sources { in_force, .. }) in settings {
                let old = today
                    .get(&subject)
                    .and_then(|settings| settings.get(name)?.in_force.as_ref());
                if let Some(source) = in_force.filter(|source| Some(source) != old) {
                    gained.entry(source).or_default().push(format!("spec.{name}"));
                }
            }
            changes.extend(gained.into_iter().map(|(source, fields)| LevelChange {
                object: subject.to_string(),
                change: format!("policies add up, so it gets {} from {source}", fields.join(", ")),
                remedy: format!(
                    "make {source} target only the listeners or routes where it is in force today, or delete it"
                ),
            }));
        }
    }
    changes
}
