//! The bounded log of user Events on this node.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use guideway_plan::Incarnation;
use guideway_state::user_event::{About, Act, UserEvent, UserEvents};
use guideway_system::clock::now;
use metrics::Gauge;

/// Recent user actions. Clones share the log.
#[derive(Clone)]
pub(crate) struct UserEventLog {
    events: Arc<Mutex<UserEvents>>,
    kept: Gauge,
}

impl UserEventLog {
    /// An empty log for this incarnation.
    pub(crate) fn new(incarnation: Incarnation) -> UserEventLog {
        UserEventLog {
            events: Arc::new(Mutex::new(UserEvents::new(format!("{:x}", incarnation.0)))),
            kept: metrics::gauge!(super::metrics::list::USER_EVENTS.name),
        }
    }

    /// Records a user action at the current time.
    pub(crate) fn note(&self, about: About, act: Act, by: &str) {
        let mut events = self.events();
        events.note(about, act, by, now());
        self.kept.set(events.kept().count() as f64);
    }

    /// The retained events, oldest first.
    pub(crate) fn kept(&self) -> Vec<UserEvent> {
        self.events().kept().cloned().collect()
    }

    /// Ignores poisoning, because the log is never left half updated.
    fn events(&self) -> MutexGuard<'_, UserEvents> {
        self.events.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
