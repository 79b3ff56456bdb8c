//! The bounded log of user Events on this node.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use guideway_model::Incarnation;
use guideway_model::user_event::{About, Act, Deed, Deeds};
use metrics::Gauge;

use crate::system::clock::now;

/// Metric of how many are kept.
pub(crate) const GAUGE: &str = "guideway_node_deeds";

/// Clones share it.
#[derive(Clone)]
pub(crate) struct UserEventLog {
    deeds: Arc<Mutex<Deeds>>,
    kept: Gauge,
}

impl UserEventLog {
    /// Of this start of a node.
    pub(crate) fn new(incarnation: Incarnation) -> UserEventLog {
        UserEventLog {
            deeds: Arc::new(Mutex::new(Deeds::new(format!("{:x}", incarnation.0)))),
            kept: metrics::gauge!(GAUGE),
        }
    }

    /// Keeps what was done just now.
    pub(crate) fn note(&self, about: About, act: Act, by: &str) {
        let mut deeds = self.deeds();
        deeds.note(about, act, by, now());
        self.kept.set(deeds.kept().count() as f64);
    }

    /// What is kept, oldest first.
    pub(crate) fn kept(&self) -> Vec<Deed> {
        self.deeds().kept().cloned().collect()
    }

    /// They are whole at every moment, so a panic elsewhere leaves nothing half done.
    fn deeds(&self) -> MutexGuard<'_, Deeds> {
        self.deeds.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
