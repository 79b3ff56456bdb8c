//! The readiness checks behind `/readyz`.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use guideway_api::ports::ReadinessCheck;
use guideway_duties::eligibility::Fault;
use guideway_plan::node::SocketKey;
use metrics::Gauge;
use tokio::sync::watch;

/// The conditions for readiness. Clones share them.
#[derive(Clone)]
pub(crate) struct Readiness {
    inner: Arc<Inner>,
}

struct Inner {
    progress: Mutex<Progress>,
    draining: AtomicBool,
    isolated: AtomicBool,
    fitness: Mutex<Fitness>,
    /// A summary of the failing health checks; empty if none fails.
    failing: Mutex<String>,
    /// Names the listeners' ports that cannot be bound; empty if there are none.
    unbound: Mutex<String>,
    /// Names the flows that the node waits for since its start; `None` once it has them.
    awaited_flows: watch::Sender<Option<String>>,
    stopping: AtomicBool,
    /// Locked across each update, so that the gauge reflects the last of concurrent changes.
    gauge: Mutex<Gauge>,
}

/// How far the node's start has come, in log indexes.
#[derive(Clone, Copy, Default)]
struct Progress {
    /// The index that the node had applied when it caught up.
    caught_up: Option<u64>,
    /// The index of a plan that every worker thread runs, and whose sockets have bind results.
    active_plan: Option<u64>,
}

/// How well the node serves, beside its peers.
#[derive(Clone, Default)]
struct Fitness {
    is_leader_lost: bool,
    /// The fault for which another node serves better. With a fault that all share, all stay ready: an upstream load balancer would
    /// otherwise stop all traffic.
    handicap: Option<Fault>,
    /// The worst fault of this node's disk or clock.
    fault: Option<&'static str>,
}

impl Fitness {
    fn leader(&self) -> Result<String, String> {
        if self.handicap == Some(Fault::NoLeader) {
            let cause = self.fault.unwrap_or("check its peer.listen port");
            return Err(format!("another node has a leader, and this one has none; {cause}"));
        }
        let remark = "no quorum; this node serves its last configuration";
        Ok(if self.is_leader_lost {
            remark.to_owned()
        } else {
            String::new()
        })
    }

    fn eligible(&self) -> Result<String, String> {
        match &self.handicap {
            None | Some(Fault::NoLeader) => Ok(String::new()),
            Some(fault) => Err(format!(
                "another node serves better than this one, because {}; `guideway status` has the details",
                fault.summary()
            )),
        }
    }

    /// A node with such a fault still serves, and all nodes may have it at once.
    fn host(&self) -> String {
        self.fault
            .map(|fault| format!("{fault}; `guideway status` has the details"))
            .unwrap_or_default()
    }
}

impl Progress {
    fn data_plane(self) -> Result<String, String> {
        match (self.active_plan, self.caught_up) {
            (None, _) => Err("the data plane has no plan yet".to_owned()),
            (Some(active), Some(caught_up)) if active < caught_up => {
                Err("the data plane has not applied the current configuration yet".to_owned())
            }
            (Some(_), _) => Ok(String::new()),
        }
    }
}

impl Readiness {
    /// Starts not ready. `gauge` is 1 while all checks pass.
    pub(crate) fn new(gauge: Gauge) -> Readiness {
        gauge.set(0.0);
        Readiness {
            inner: Arc::new(Inner {
                progress: Mutex::default(),
                draining: AtomicBool::new(false),
                isolated: AtomicBool::new(false),
                fitness: Mutex::default(),
                failing: Mutex::default(),
                unbound: Mutex::default(),
                awaited_flows: watch::Sender::default(),
                stopping: AtomicBool::new(false),
                gauge: Mutex::new(gauge),
            }),
        }
    }

    /// Records that the node has applied the leader's commit index since it started.
    pub(crate) fn caught_up(&self, index: u64) {
        self.update(|| self.progress().caught_up = Some(index));
    }

    /// Whether [`Readiness::caught_up`] has been called.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.progress().caught_up.is_some()
    }

    /// Records that the data plane runs the plan of this log index, and has tried to bind its listeners.
    pub(crate) fn plan_active(&self, index: u64) {
        self.update(|| self.progress().active_plan = Some(index));
    }

    /// Whether the data plane runs the state that the node caught up with. Later plans do not affect readiness.
    pub(crate) fn has_started(&self) -> bool {
        let progress = *self.progress();
        progress.caught_up.is_some() && progress.data_plane().is_ok()
    }

    /// Sets the message that names the flows which the node waits for.
    pub(crate) fn set_awaited_flows(&self, message: Option<String>) {
        if *self.inner.awaited_flows.borrow() != message {
            self.update(|| drop(self.inner.awaited_flows.send_replace(message)));
        }
    }

    pub(crate) fn awaited_flows(&self) -> watch::Receiver<Option<String>> {
        self.inner.awaited_flows.subscribe()
    }

    /// Whether this node is draining.
    pub(crate) fn draining(&self, draining: bool) {
        self.set(&self.inner.draining, draining);
    }

    /// Sets whether every health check fails locally although the cluster considers some endpoint up.
    pub(crate) fn isolated(&self, isolated: bool) {
        self.set(&self.inner.isolated, isolated);
    }

    /// Sets whether the node has lost its leader. That alone does not affect readiness.
    pub(crate) fn leader_lost(&self, is_lost: bool) {
        self.fitness().is_leader_lost = is_lost;
    }

    /// Sets the worst fault of this node's disk or clock. It is public.
    pub(crate) fn fault(&self, fault: Option<&'static str>) {
        self.fitness().fault = fault;
    }

    /// Sets the fault for which another node serves better than this one.
    pub(crate) fn set_handicap(&self, handicap: Option<Fault>) {
        if self.fitness().handicap != handicap {
            self.update(|| self.fitness().handicap = handicap);
        }
    }

    /// Sets the summary of failing health checks. It is public, and does not affect readiness.
    pub(crate) fn failing(&self, failing: String) {
        *self.inner.failing.lock().unwrap_or_else(PoisonError::into_inner) = failing;
    }

    /// Sets the sockets that cannot be bound, and returns the remark about them if it has changed. They do not affect readiness: a port
    /// that is taken on every node would take all other listeners out of service.
    pub(crate) fn set_unbound(&self, sockets: impl Iterator<Item = SocketKey>) -> Option<String> {
        const NAMED: usize = 5;
        let ports: BTreeSet<u16> = sockets.map(|socket| socket.port).collect();
        let named = Vec::from_iter(ports.iter().take(NAMED).map(u16::to_string)).join(", ");
        let remark = match ports.len() {
            0 => String::new(),
            1..=NAMED => format!("cannot serve port {named}; `guideway status` has the cause"),
            all => format!("cannot serve {all} ports, such as {named}; `guideway status` has the cause"),
        };
        let mut known = self.inner.unbound.lock().unwrap_or_else(PoisonError::into_inner);
        (std::mem::replace(&mut *known, remark.clone()) != remark).then_some(remark)
    }

    /// The remark about the sockets that cannot be bound.
    pub(crate) fn unbound(&self) -> String {
        self.inner
            .unbound
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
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
        let (inner, progress, fitness) = (&self.inner, *self.progress(), self.fitness().clone());
        vec![
            check(
                "caught-up",
                progress.caught_up.is_some(),
                "this node has not caught up with the committed log; it is waiting for a leader or for log entries",
            ),
            ReadinessCheck {
                name: "data-plane",
                result: progress.data_plane(),
            },
            ReadinessCheck {
                name: "flows",
                result: inner.awaited_flows.borrow().clone().map_or(Ok(String::new()), Err),
            },
            check(
                "not-draining",
                !inner.draining.load(Ordering::Acquire),
                "this node is being drained; delete the Drain to undo that",
            ),
            ReadinessCheck {
                name: "reaches-endpoints",
                result: self.reaches_endpoints(),
            },
            ReadinessCheck {
                name: "leader",
                result: fitness.leader(),
            },
            ReadinessCheck {
                name: "eligible",
                result: fitness.eligible(),
            },
            check(
                "not-stopping",
                !inner.stopping.load(Ordering::Acquire),
                "this node is shutting down",
            ),
            ReadinessCheck {
                name: "host",
                result: Ok(fitness.host()),
            },
            ReadinessCheck {
                name: ReadinessCheck::LISTENERS,
                result: Ok(self.unbound()),
            },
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

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.inner.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn fitness(&self) -> MutexGuard<'_, Fitness> {
        self.inner.fitness.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, flag: &AtomicBool, value: bool) {
        self.update(|| flag.store(value, Ordering::Release));
    }

    fn update(&self, change: impl FnOnce()) {
        let gauge = self.inner.gauge.lock().unwrap_or_else(PoisonError::into_inner);
        change();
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
        readiness.plan_active(5);
        assert_eq!(failing(&readiness), ["caught-up"]);
        readiness.clone().caught_up(9);
        assert_eq!(failing(&readiness), ["data-plane"]);
        assert!(!readiness.has_started());
        readiness.plan_active(9);
        assert!(readiness.has_started());
        assert_eq!(failing(&readiness), [""; 0]);
        readiness.draining(true);
        assert_eq!(failing(&readiness), ["not-draining"]);
        readiness.draining(false);
        assert_eq!(failing(&readiness), [""; 0]);
        readiness.failing("TCP: 1 of 2".to_owned());
        assert_eq!(failing(&readiness), [""; 0]);
        let told = |readiness: &Readiness| readiness.checks()[4].result.clone();
        assert_eq!(told(&readiness), Ok("TCP: 1 of 2".to_owned()));
        readiness.isolated(true);
        assert_eq!(failing(&readiness), ["reaches-endpoints"]);
        assert!(told(&readiness).is_err_and(|told| told.ends_with("TCP: 1 of 2")));
        readiness.isolated(false);
        readiness.leader_lost(true);
        assert_eq!(failing(&readiness), [""; 0]);
        readiness.set_handicap(Some(Fault::NoLeader));
        assert_eq!(failing(&readiness), ["leader"]);
        readiness.fault(Some("its store has failed"));
        let cause = readiness.checks()[5].result.clone();
        assert!(cause.is_err_and(|cause| cause.ends_with("none; its store has failed")));
        readiness.set_handicap(Some(Fault::NoLease));
        assert_eq!(failing(&readiness), ["eligible"]);
        readiness.set_handicap(None);
        readiness.stopping();
        assert_eq!(failing(&readiness), ["not-stopping"]);
    }
}
