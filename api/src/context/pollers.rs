//! Pollers of computed resources, shared by equal watches.
//!
//! What is computed has no log of changes, so whoever follows it must look again and again. One look serves everybody who
//! wants the same objects: ten dashboards cost a node what one does. Looks are due at the same moments whatever they are at, so
//! that what several of them need is asked of other nodes once. Nothing is spawned: whoever comes first when a look is due takes it,
//! and the others wait for it. A question that nobody follows any more is forgotten when the next one begins.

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

/// The questions that are followed.
pub(crate) struct Pollers {
    /// From when on intervals are counted.
    began: Instant,
    open: Mutex<BTreeMap<Question, Weak<Poller>>>,
}

/// Which objects are wanted.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Question {
    plural: &'static str,
    namespace: Option<String>,
    name: Option<String>,
    parameters: Parameters,
}

/// A question with its last look.
pub(crate) struct Poller {
    pub(crate) source: Computed,
    pub(crate) target: Target,
    pub(crate) parameters: Parameters,
    pub(crate) began: Instant,
    pub(crate) last: tokio::sync::Mutex<Option<(Arc<Poll>, Instant)>>,
    /// Charged to the first user who asked.
    pub(crate) _permit: Permit,
}

/// What was there at one moment.
#[derive(Default)]
pub(crate) struct Poll {
    /// By namespace and name.
    pub(crate) objects: BTreeMap<(String, String), Value>,
    /// What is missing.
    pub(crate) warnings: Vec<String>,
}

impl Pollers {
    /// None yet.
    pub(crate) fn new() -> Pollers {
        Pollers {
            began: Instant::now(),
            open: Mutex::default(),
        }
    }

    /// Begins to follow what a request asks for, or joins those who do; 429 if too many different questions are followed.
    pub(crate) fn follow(
        &self,
        server: &Server,
        target: &Target,
        source: Computed,
        parameters: &Parameters,
    ) -> Result<Arc<Poller>, Status> {
        let question = Question {
            plural: target.resource.plural,
            namespace: target.namespace.clone(),
            name: target.name.clone(),
            parameters: parameters.of_objects(),
        };
        // What is kept is whole at every moment, so a panic elsewhere leaves nothing half done.
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|_, followed| followed.strong_count() > 0);
        if let Some(followed) = open.get(&question).and_then(Weak::upgrade) {
            return Ok(followed);
        }
        let followed = Arc::new(Poller {
            source,
            target: target.clone(),
            parameters: question.parameters.clone(),
            began: self.began,
            last: tokio::sync::Mutex::default(),
            _permit: server.admit_computed_watch(&target.caller)?,
        });
        open.insert(question, Arc::downgrade(&followed));
        Ok(followed)
    }
}

/// Intervals between two looks at a resource: there can be thousands of events, and few are new.
pub(crate) fn intervals(source: Computed) -> u32 {
    match source {
        Computed::Event => 2,
        _ => 1,
    }
}

/// The first end of an interval after `now`, if they are counted from `began`.
pub(crate) fn next_after(now: Instant, began: Instant, interval: Duration) -> Instant {
    let into = now.duration_since(began).as_nanos() % interval.as_nanos().max(1);
    now + interval.saturating_sub(Duration::from_nanos(u64::try_from(into).unwrap_or(0)))
}

pub(crate) fn place(object: &Value) -> (String, String) {
    let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default().to_owned();
    (text("namespace"), text("name"))
}
