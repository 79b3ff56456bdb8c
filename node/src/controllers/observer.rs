//! Turns the data plane's notifications into wake-ups for tasks.

use std::collections::BTreeMap;

use guideway_dataplane::Observer;
use guideway_model::node::{BindResult, SocketKey};
use tokio::sync::watch;

/// Called on the data plane's threads, so it only wakes tasks. The counter values have no meaning.
pub(crate) struct WakeUps {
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
    pub(crate) fn new() -> (WakeUps, Wakes) {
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
            binds,
            plans,
            pins,
            suspects,
        };
        (wake_ups, wakes)
    }
}

impl Observer for WakeUps {
    fn binds_changed(&self, _binds: &BTreeMap<SocketKey, BindResult>) {
        wake(&self.binds);
    }

    fn plan_active(&self, generation: u64) {
        tracing::debug!(generation, "plan active on every worker thread");
        wake(&self.plans);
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
