//! The tasks of the probes in flight.

use std::collections::BTreeMap;

use tokio::task::{AbortHandle, JoinError, JoinSet};

use crate::core::schedule::{Schedule, Turn};

/// One task for each probe that a [`Schedule`] has in flight. Dropping it aborts them.
pub(super) struct Tasks<T> {
    set: JoinSet<(u64, T)>,
    /// By probe ID.
    probes: BTreeMap<u64, (Turn, AbortHandle)>,
}

impl<T: Send + 'static> Tasks<T> {
    pub(super) fn new() -> Tasks<T> {
        Tasks {
            set: JoinSet::new(),
            probes: BTreeMap::new(),
        }
    }

    pub(super) fn spawn(&mut self, probe: Turn, send: impl Future<Output = T> + Send + 'static) {
        let id = probe.number;
        let task = self.set.spawn(async move { (id, send.await) });
        self.probes.insert(id, (probe, task));
    }

    /// Aborts the tasks whose probes the schedule has cancelled, which closes their sockets.
    pub(super) fn abort_cancelled(&mut self, schedule: &Schedule) {
        let [_, in_flight] = schedule.stats();
        let cancelled = self.probes.len().saturating_sub(in_flight);
        // The newest probes are the ones that are preempted.
        let newest = self.probes.values().rev();
        let cancelled = newest
            .filter(|(probe, _)| !schedule.is_in_flight(probe))
            .take(cancelled);
        for id in Vec::from_iter(cancelled.map(|(probe, _)| probe.number)) {
            if let Some((_, task)) = self.probes.remove(&id) {
                task.abort();
            }
        }
    }

    /// Waits for a task to end, and returns the results so far; `None` without tasks. Cancel safe.
    pub(super) async fn finished(&mut self) -> Option<Vec<(Turn, T)>> {
        let first = self.set.join_next().await?;
        Some(self.results(Some(first)))
    }

    /// The results so far, without waiting.
    pub(super) fn take_finished(&mut self) -> Vec<(Turn, T)> {
        self.results(None)
    }

    fn results(&mut self, first: Option<Result<(u64, T), JoinError>>) -> Vec<(Turn, T)> {
        let ended = first.into_iter().chain(std::iter::from_fn(|| self.set.try_join_next()));
        let results = ended.filter_map(|ended| match ended.map_err(JoinError::try_into_panic) {
            Ok((id, result)) => Some((self.probes.remove(&id)?.0, result)),
            // Its endpoint would never be probed again.
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            Err(Err(_aborted)) => None,
        });
        results.collect()
    }
}
