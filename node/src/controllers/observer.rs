//! Turns the data plane's notifications into wake-ups for tasks, and answers its questions about binds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use guideway_dataplane::Observer;
use guideway_plan::node::{BindFailure, BindResult, SocketKey};
use guideway_plan::plan::Listener;
use guideway_state::state::Applied;
use tokio::sync::watch;

use crate::controllers::host_ports::HostPorts;

/// Called on the data plane's control thread. The counter values have no meaning.
pub(crate) struct WakeUps {
    applied: watch::Receiver<Applied>,
    host_ports: Arc<Mutex<HostPorts>>,
    binds: watch::Sender<u64>,
    plans: watch::Sender<u64>,
    pins: watch::Sender<u64>,
    suspects: watch::Sender<u64>,
}

/// The receivers of [`WakeUps`].
pub(crate) struct Wakes {
    /// The results of binds changed.
    pub(crate) binds: watch::Receiver<u64>,
    /// A plan became active.
    pub(crate) plans: watch::Receiver<u64>,
    /// The desired pins changed, or a session scan finished.
    pub(crate) pins: watch::Receiver<u64>,
    /// Signals connect failures to health-checked endpoints.
    pub(crate) suspects: watch::Receiver<u64>,
}

impl WakeUps {
    pub(crate) fn new(applied: watch::Receiver<Applied>, host_ports: Arc<Mutex<HostPorts>>) -> (WakeUps, Wakes) {
        let (binds, binds_changed) = watch::channel(0);
        let (plans, activated) = watch::channel(0);
        let (pins, pins_changed) = watch::channel(0);
        let (suspects, suspected) = watch::channel(0);
        let wakes = Wakes {
            binds: binds_changed,
            plans: activated,
            pins: pins_changed,
            suspects: suspected,
        };
        let wake_ups = WakeUps {
            applied,
            host_ports,
            binds,
            plans,
            pins,
            suspects,
        };
        (wake_ups, wakes)
    }

    fn host_ports(&self) -> MutexGuard<'_, HostPorts> {
        self.host_ports.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A copy, because a borrow would block the state machine.
    fn applied(&self) -> Applied {
        self.applied.borrow().clone()
    }
}

impl Observer for WakeUps {
    fn binds_changed(&self, _binds: &BTreeMap<SocketKey, BindResult>) {
        self.host_ports().save();
        wake(&self.binds);
    }

    fn bind_refusal(&self, listener: &Listener) -> Option<BindFailure> {
        self.host_ports().refusal(listener, &self.applied())
    }

    fn listeners_without_socket(&self) -> BTreeSet<SocketKey> {
        self.host_ports().kernel_only.clone()
    }

    fn bind_failed(&self, listener: &Listener, failure: &BindFailure) {
        self.host_ports().note_failure(listener, failure, &self.applied());
    }

    fn plan_active(&self, generation: u64) {
        tracing::debug!(generation, "plan active on every worker thread");
        wake(&self.plans);
        let mut host_ports = self.host_ports();
        host_ports.prune(&self.applied());
        host_ports.save();
    }

    fn pins_needed(&self) {
        wake(&self.pins);
    }

    fn suspected(&self) {
        wake(&self.suspects);
    }

    fn walked(&self, generation: u64) {
        tracing::debug!(generation, "session scan for the prepared tables finished");
        wake(&self.pins);
    }
}

fn wake(sender: &watch::Sender<u64>) {
    sender.send_modify(|count| *count = count.wrapping_add(1));
}
