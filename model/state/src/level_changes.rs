//! The changes of behaviour that finalizing would bring, so that an operator sees them before they happen.
//!
//! A new default begins at a new cluster level if it refuses a client who is served today, sends one elsewhere, or changes a setting in
//! force. Each such default has a function here, which names what it changes in one cluster.

use std::fmt;

use serde::{Deserialize, Serialize};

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
pub fn level_changes(_state: &State, _level: u32) -> Vec<LevelChange> {
    Vec::new()
}
