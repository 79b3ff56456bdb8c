//! The readiness checks behind `/readyz`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use guideway_api::ports::ReadinessCheck;
use metrics::Gauge;

/// The conditions for readiness. Clones share them.
#[derive(Clone)]
pub(crate) struct Readiness {
    inner: Arc<Inner>,
}

struct Inner {
    caught_up: AtomicBool,
    data_plane: AtomicBool,
    draining: AtomicBool,
    isolated: AtomicBool,
    /// A summary of the failing health checks; empty if none fails.
    failing: Mutex<String>,
    stopping: AtomicBool,
    /// Locked across each update, so that the gauge reflects the last of concurrent changes.
    gauge: Mutex<Gauge>,
}

impl Readiness {
    /// Starts not ready. `gauge` is 1 while all checks pass.
    pub(crate) fn new(gauge: Gauge) -> Readiness {
        gauge.set(0.0);
        Readiness {
            inner: Arc::new(Inner {
                caught_up: AtomicBool::new(false),
                data_plane: AtomicBool::new(false),
                draining: AtomicBool::new(false),
                isolated: AtomicBool::new(false),
                failing: Mutex::default(),
                stopping: AtomicBool::new(false),
                gauge: Mutex::new(gauge),
            }),
        }
    }

    /// Records that the node has applied the leader's commit index since it started.
    pub(crate) fn caught_up(&self) {
        self.set(&self.inner.caught_up, true);
    }

    /// Whether [`Readiness::caught_up`] has been called.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.inner.caught_up.load(Ordering::Acquire)
    }

    /// The data plane runs a plan.
    pub(crate) fn data_plane_runs(&self) {
        self.set(&self.inner.data_plane, true);
    }

    /// Whether this node is draining.
    pub(crate) fn draining(&self, draining: bool) {
        self.set(&self.inner.draining, draining);
    }

    /// Sets whether every health check fails locally although the cluster considers some endpoint up.
    pub(crate) fn isolated(&self, isolated: bool) {
        self.set(&self.inner.isolated, isolated);
    }

    /// Sets the summary of failing health checks. It is public, and does not affect readiness.
    pub(crate) fn failing(&self, failing: String) {
        *self.inner.failing.lock().unwrap_or_else(PoisonError::into_inner) = failing;
    }

    /// The node shuts down; final.
    pub(crate) fn stopping(&self) {
        self.set(&self.inner.stopping, true);
    }

    /// One line for each condition, in the order of a start.
    pub(crate) fn checks(&self) -> Vec<ReadinessCheck> {
        let check = |name, holds: bool, missing: &str| ReadinessCheck {
            name,
            result: if holds {
                Ok(String::new())
            } else {
                Err(missing.to_owned())
            },
        };
        let inner = &self.inner;
        vec![
            check(
                "caught-up",
                inner.caught_up.load(Ordering::Acquire),
                "this node has not caught up with the committed log; it is waiting for a leader or for log entries",
            ),
            check(
                "data-plane",
                inner.data_plane.load(Ordering::Acquire),
                "the data plane has no plan yet",
            ),
            check(
                "not-draining",
                !inner.draining.load(Ordering::Acquire),
                "this node is being drained; delete the Drain to undo that",
            ),
            ReadinessCheck {
                name: "reaches-endpoints",
                result: self.reaches_endpoints(),
            },
            check(
                "not-stopping",
                !inner.stopping.load(Ordering::Acquire),
                "this node is shutting down",
            ),
        ]
    }

    fn reaches_endpoints(&self) -> Result<String, String> {
        let failing = self
            .inner
            .failing
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        if !self.inner.isolated.load(Ordering::Acquire) {
            return Ok(failing);
        }
        Err(format!(
            "all health checks fail on this node, but the cluster has not marked the endpoints down; check this \
             node's network; {failing}"
        ))
    }

    fn set(&self, flag: &AtomicBool, value: bool) {
        let gauge = self.inner.gauge.lock().unwrap_or_else(PoisonError::into_inner);
        flag.store(value, Ordering::Release);
        let ready = self.checks().iter().all(|check| check.result.is_ok());
        gauge.set(if ready { 1.0 } else { 0.0 });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failing(readiness: &Readiness) -> Vec<&'static str> {
        let checks = readiness.checks().into_iter();
        checks
            .filter(|check| check.result.is_err())
            .map(|check| check.name)
            .collect()
    }

    #[test]
    fn readiness_requires_every_check() {
        let readiness = Readiness::new(Gauge::noop());
        assert_eq!(failing(&readiness), ["caught-up", "data-plane"]);
        readiness.data_plane_runs();
        assert_eq!(failing(&readiness), ["caught-up"]);
        readiness.clone().caught_up();
        assert_eq!(failing(&readiness), [""; 0]);
        readiness.draining(true);
        assert_eq!(failing(&readiness), ["not-draining"]);
        readiness.draining(false);
        assert_eq!(failing(&readiness), [""; 0]);
        readiness.failing("TCP: 1 of 2".to_owned());
        assert_eq!(failing(&readiness), [""; 0]);
        let told = |readiness: &Readiness| readiness.checks()[3].result.clone();
        assert_eq!(told(&readiness), Ok("TCP: 1 of 2".to_owned()));
        readiness.isolated(true);
        assert_eq!(failing(&readiness), ["reaches-endpoints"]);
        assert!(told(&readiness).is_err_and(|told| told.ends_with("TCP: 1 of 2")));
        readiness.isolated(false);
        readiness.stopping();
        assert_eq!(failing(&readiness), ["not-stopping"]);
    }
}
