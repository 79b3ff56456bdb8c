//! The tasks of one leadership term, at most one for each object. Dropping them aborts them, which is safe at any point: the next
//! attempt starts from what is committed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use guideway_plan::fair;
use guideway_resources::resource::{AcmeChallenge, AcmeIssuer};
use guideway_resources::{Object, ObjectKey};
use guideway_state::State;
use tokio::task::JoinHandle;

use crate::error::AttemptError;
use crate::order::solver::Solver;
use crate::store::Store;

/// Jobs that run at once, divided between namespaces by [`fair::admits`]; other objects wait.
const MAX_JOBS: usize = 64;
/// Orders that run at once; other certificates wait. A namespace starts one only while it runs fewer than are free.
const MAX_ORDERS: usize = 16;
/// The pause after a job that could not commit doubles up to 2 to the power of this, in seconds.
const MAX_PAUSE_EXPONENT: u32 = 8;

/// A job returns when to fetch renewal information again, if that is what it did.
pub(super) type Work = BoxFuture<'static, Result<Option<Duration>, AttemptError>>;

#[derive(Default)]
pub(super) struct Jobs {
    running: BTreeMap<ObjectKey, Job>,
    /// Consecutive jobs that could not commit, and when the next may start. The stored back-off cannot cover those.
    paused: BTreeMap<ObjectKey, (u32, Instant)>,
}

struct Job {
    task: JoinHandle<Result<Option<Duration>, AttemptError>>,
    order: Option<RunningOrder>,
}

/// A handle for cancelling a running order.
pub(super) struct RunningOrder {
    pub(super) configuration: String,
    pub(super) issuer: Arc<AcmeIssuer>,
    pub(super) names: Vec<String>,
    pub(super) challenges: Vec<AcmeChallenge>,
}

impl Drop for Job {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Jobs {
    /// Removes the jobs that have ended, and returns their intervals for renewal information.
    pub(super) fn reap(&mut self) -> Vec<(ObjectKey, Duration)> {
        let mut intervals = Vec::new();
        self.running.retain(|key, job| {
            let Some(joined) = (&mut job.task).now_or_never() else {
                return true;
            };
            match joined.unwrap_or_else(|error| Err(AttemptError::Interrupted(error.to_string()))) {
                Ok(interval) => {
                    self.paused.remove(key);
                    intervals.extend(interval.map(|interval| (key.clone(), interval)));
                }
                Err(error) => {
                    tracing::info!(object = %key, %error, "ACME work was interrupted; retrying");
                    let earlier = self.paused.get(key).map_or(0, |(count, _)| *count);
                    let until = Instant::now() + Duration::from_secs(1 << earlier.min(MAX_PAUSE_EXPONENT));
                    self.paused.insert(key.clone(), (earlier.saturating_add(1), until));
                }
            }
            false
        });
        intervals
    }

    /// Cancels the orders whose configuration is no longer the one in `current`, and deletes their DNS records.
    pub(super) fn cancel_outdated(
        &mut self,
        store: &Store,
        state: &State,
        current: impl Fn(&ObjectKey) -> Option<String>,
    ) {
        self.paused.retain(|key, _| state.get(key).is_some());
        for (key, job) in &mut self.running {
            if let (Some(running), Some(Object::AcmeCertificate(certificate))) = (&mut job.order, state.get(key))
                && let Some(order) = &certificate.status.order
            {
                running.challenges.clone_from(&order.challenges);
            }
            let Some(order) = job
                .order
                .take_if(|order| current(key).as_ref() != Some(&order.configuration))
            else {
                continue;
            };
            job.task.abort();
            let store = store.clone();
            job.task = tokio::spawn(async move {
                let solver = Solver {
                    store: &store,
                    issuer: &order.issuer,
                };
                solver.clean_up(&order.challenges).await;
                Ok(None)
            });
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub(super) fn can_start(&self, key: &ObjectKey) -> bool {
        let held = self.running.keys().filter(|other| other.namespace == key.namespace);
        fair::admits(held.count(), MAX_JOBS.saturating_sub(self.running.len()))
            && !self.running.contains_key(key)
            && self.paused.get(key).is_none_or(|(_, until)| *until <= Instant::now())
    }

    /// Orders for one name take turns: a TLS-ALPN-01 handshake can answer only one of them.
    pub(super) fn can_order(&self, key: &ObjectKey, names: &[String]) -> bool {
        let orders = || (self.running.iter()).filter_map(|(key, job)| Some((key, job.order.as_ref()?)));
        let held = orders().filter(|(other, _)| other.namespace == key.namespace);
        held.count() < MAX_ORDERS.saturating_sub(orders().count())
            && !orders().any(|(_, order)| order.names.iter().any(|name| names.contains(name)))
    }

    pub(super) fn start(&mut self, key: ObjectKey, order: Option<RunningOrder>, work: Work) {
        let task = tokio::spawn(work);
        self.running.insert(key, Job { task, order });
    }
}

#[cfg(test)]
mod tests {
    use guideway_resources::Kind;

    use super::*;

    /// How many jobs three greedy namespaces start, one after the other.
    fn started(are_orders: bool) -> [usize; 3] {
        let mut jobs = Jobs::default();
        ["a", "b", "c"].map(|namespace| {
            let keys = (0..MAX_JOBS).map(|number| ObjectKey {
                kind: Kind::AcmeCertificate,
                namespace: namespace.to_owned(),
                name: number.to_string(),
            });
            let before = jobs.running.len();
            for key in keys {
                if jobs.can_start(&key) && (!are_orders || jobs.can_order(&key, &[])) {
                    let order = are_orders.then(|| RunningOrder {
                        configuration: String::new(),
                        issuer: Arc::default(),
                        names: Vec::new(),
                        challenges: Vec::new(),
                    });
                    jobs.start(key, order, Box::pin(std::future::pending()));
                }
            }
            jobs.running.len() - before
        })
    }

    #[tokio::test]
    async fn greedy_namespaces_leave_jobs_and_orders_for_the_next() {
        assert_eq!(started(false), [52, 10, 2]);
        assert_eq!(started(true), [8, 4, 2]);
    }
}
