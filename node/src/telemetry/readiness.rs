//! Whether this node should get traffic, and what is still missing.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use guideway_api::ports::ReadinessCheck;
use metrics::Gauge;

/// What must hold before the node is ready. Clones share it.
#[derive(Clone)]
pub(crate) struct Readiness {
    inner: Arc<Inner>,
}

struct Inner {
    caught_up: AtomicBool,
    data_plane: AtomicBool,
    draining: AtomicBool,
    cut_off: AtomicBool,
    /// Which checks of endpoints fail; empty if none does.
    failing: Mutex<String>,
    stopping: AtomicBool,
    /// Locked from a change until it shows, so that of two at once the later one does.
    gauge: Mutex<Gauge>,
}

impl Readiness {
    /// Nothing holds yet; `gauge` follows the conjunction.
    pub(crate) fn new(gauge: Gauge) -> Readiness {
        gauge.set(0.0);
        Readiness {
            inner: Arc::new(Inner {
                caught_up: AtomicBool::new(false),
                data_plane: AtomicBool::new(false),
                draining: AtomicBool::new(false),
                cut_off: AtomicBool::new(false),
                failing: Mutex::default(),
                stopping: AtomicBool::new(false),
                gauge: Mutex::new(gauge),
            }),
        }
    }

    /// The node has applied the commit index that a leader named when it started.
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

    /// Whether a Drain empties this node.
    pub(crate) fn draining(&self, draining: bool) {
        self.set(&self.inner.draining, draining);
    }

    /// Whether this node reaches none of the endpoints that it checks, and it is not agreed that they are down.
    pub(crate) fn cut_off(&self, cut_off: bool) {
        self.set(&self.inner.cut_off, cut_off);
    }

    /// Which checks of endpoints fail here. It is told to anyone who asks, and keeps no node from being ready.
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
        if !self.inner.cut_off.load(Ordering::Acquire) {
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
    fn ready_is_caught_up_and_carrying_traffic_and_neither_draining_nor_cut_off_nor_stopping() {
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
        readiness.cut_off(true);
        assert_eq!(failing(&readiness), ["reaches-endpoints"]);
        assert!(told(&readiness).is_err_and(|told| told.ends_with("TCP: 1 of 2")));
        readiness.cut_off(false);
        readiness.stopping();
        assert_eq!(failing(&readiness), ["not-stopping"]);
    }
}
