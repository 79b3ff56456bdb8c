//! Pollers of computed resources, shared by equal watches.
//!
//! Computed resources have no change log, so watches poll them. Watches with the same query share one poller, so ten
//! dashboards cost as much as one. All pollers tick in phase, so that they can share peer requests. No task is spawned:
//! the first watcher to find a poll due runs it while the others wait. Unused pollers are removed when the next watch
//! starts.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use crate::catalog::Computed;
use crate::context::Server;
use crate::http::limits::Permit;
use crate::http::query::Parameters;
use crate::http::status::Status;
use crate::request::target::Target;

/// The active pollers, by query.
pub(crate) struct Pollers {
    /// The common origin of all poll intervals.
    epoch: Instant,
    open: Mutex<BTreeMap<PollerKey, Weak<Poller>>>,
}

/// Identifies a watched query.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct PollerKey {
    plural: &'static str,
    namespace: Option<String>,
    name: Option<String>,
    parameters: Parameters,
}

/// A query and its latest result.
pub(crate) struct Poller {
    pub(crate) source: Computed,
    pub(crate) target: Target,
    pub(crate) parameters: Parameters,
    pub(crate) epoch: Instant,
    pub(crate) last: tokio::sync::Mutex<Option<(Arc<Poll>, Instant)>>,
    /// Charged to the user who started the poller.
    pub(crate) _permit: Permit,
}

/// The result of one poll.
#[derive(Default)]
pub(crate) struct Poll {
    /// By namespace and name.
    pub(crate) objects: BTreeMap<(String, String), Value>,
    /// Warnings about incomplete results.
    pub(crate) warnings: Vec<String>,
    /// How long it took.
    pub(crate) took: Duration,
}

impl Pollers {
    pub(crate) fn new() -> Pollers {
        Pollers {
            epoch: Instant::now(),
            open: Mutex::default(),
        }
    }

    /// Joins or creates the poller for a request. Fails with 429 if there are too many pollers.
    pub(crate) fn subscribe(
        &self,
        server: &Server,
        target: &Target,
        source: Computed,
        parameters: &Parameters,
    ) -> Result<Arc<Poller>, Status> {
        let key = PollerKey {
            plural: target.resource.plural,
            namespace: target.namespace.clone(),
            name: target.name.clone(),
            parameters: parameters.for_polling(),
        };
        // The map is always consistent, so ignore poisoning.
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|_, poller| poller.strong_count() > 0);
        if let Some(poller) = open.get(&key).and_then(Weak::upgrade) {
            return Ok(poller);
        }
        let poller = Arc::new(Poller {
            source,
            target: target.clone(),
            parameters: key.parameters.clone(),
            epoch: self.epoch,
            last: tokio::sync::Mutex::default(),
            _permit: server.admit_computed_watch(&target.caller)?,
        });
        open.insert(key, Arc::downgrade(&poller));
        Ok(poller)
    }
}

/// A resource's poll period, given the usual `interval` and the time that a poll takes.
pub(crate) fn period(source: Computed, interval: Duration, cost: Duration) -> Duration {
    match source {
        // There can be thousands, and few are new.
        Computed::Event => 2 * interval,
        // A ranking must follow a change quickly, but each poll makes the nodes scan all their sessions.
        Computed::SessionGroup => (5 * cost).clamp(interval / 2, 5 * interval),
        _ => interval,
    }
}

/// The first tick after `now`, for ticks that start at `epoch`.
pub(crate) fn next_after(now: Instant, epoch: Instant, interval: Duration) -> Instant {
    let into = now.duration_since(epoch).as_nanos() % interval.as_nanos().max(1);
    now + interval.saturating_sub(Duration::from_nanos(u64::try_from(into).unwrap_or(0)))
}

pub(crate) fn object_key(object: &Value) -> (String, String) {
    let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default().to_owned();
    (text("namespace"), text("name"))
}
