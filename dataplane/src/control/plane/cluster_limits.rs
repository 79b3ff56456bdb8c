//! The handle through which the node carries the reports of cluster-wide limits between the data planes.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use guideway_accounting::Shares;
use guideway_plan::NodeId;

use super::DataPlane;
use crate::core::cluster_limits::{Coordinator, Loads, Report, Round};
use crate::state::Shared;

/// The proxy's limits and least connections with `scope: Cluster`. Without a task that begins the rounds, those limits
/// admit nothing. No call waits for a worker or for I/O.
#[derive(Clone, Debug)]
pub struct ClusterLimits {
    shared: Arc<Shared>,
}

impl DataPlane {
    /// A handle that does not keep the data plane from shutting down.
    pub fn cluster_limits(&self) -> ClusterLimits {
        ClusterLimits {
            shared: Arc::clone(&self.shared),
        }
    }
}

impl ClusterLimits {
    /// Sets what is woken when [`ClusterLimits::next_round`] may have become shorter. Only the first call counts.
    pub fn set_waker(&self, waker: Waker) {
        self.shared.guards.cluster.waker.get_or_init(|| waker);
    }

    /// The time until the next round; `None` while the plan has nothing with `scope: Cluster`.
    pub fn next_round(&self) -> Option<Duration> {
        let cluster = &self.shared.guards.cluster;
        if !cluster.is_used() {
            let metrics = &self.shared.metrics;
            for gauge in [
                &metrics.cluster_peers_lost,
                &metrics.cluster_cut_off,
                &metrics.cluster_clients,
            ] {
                gauge.set(0);
            }
            return None;
        }
        Some(cluster.coordinator().next_round().since(self.shared.clock.now()))
    }

    /// Begins a round among these members.
    pub fn begin_round(&self, members: &[NodeId]) -> Round {
        let mut round = self.coordinate(|coordinator| {
            let now = self.shared.clock.now();
            coordinator.set_members(members, now);
            coordinator.begin_round(now)
        });
        round.report.loads = self.loads();
        for namespace in round.report.fit_request(&self.shared.guards.cluster.namespaces.load()) {
            Shares::count_exceeded("cluster_limit_report", &namespace);
        }
        self.shared.metrics.cluster_rounds.increment(1);
        round
    }

    /// Whether a peer's message is a request for [`ClusterLimits::answer`].
    pub fn is_request(message: &[u8]) -> bool {
        message.first() == Some(&Report::VERSION)
    }

    /// The response to a peer's request; `None` if that is malformed.
    pub fn answer(&self, request: &[u8]) -> Option<Vec<u8>> {
        let request = Report::decode(request)?;
        let mut response = self.coordinate(|coordinator| coordinator.handle_request(request, self.shared.clock.now()));
        response.loads = self.loads();
        Some(response.encode())
    }

    /// Takes a peer's response in a round, or notes that there was none.
    pub fn receive(&self, peer: NodeId, round: u64, response: Option<&[u8]>) {
        let report = response.and_then(Report::decode);
        self.coordinate(|coordinator| coordinator.handle_response(peer, round, report, self.shared.clock.now()));
    }

    /// Runs one event, and passes its effects on to the workers, the schedulers and the metrics.
    fn coordinate<T>(&self, event: impl FnOnce(&mut Coordinator) -> T) -> T {
        let (cluster, metrics) = (&self.shared.guards.cluster, &self.shared.metrics);
        let mut coordinator = cluster.coordinator();
        let result = event(&mut coordinator);
        for (pool, scheduler) in cluster.schedulers().iter() {
            let remote = coordinator.remote_load(pool);
            scheduler.lock().set_remote_sessions(&remote);
        }
        let status = coordinator.take_status();
        drop(coordinator);
        if status.waiting > 0 {
            self.shared.workers.iter().for_each(|worker| worker.wake());
        }
        metrics.cluster_peers_lost.set(status.lost_peers as f64);
        metrics.cluster_cut_off.set(u8::from(status.is_cut_off));
        metrics.cluster_clients.set(status.negotiated_clients as f64);
        metrics.cluster_overflows.increment(status.overflows);
        result
    }

    fn loads(&self) -> Loads {
        let schedulers = self.shared.guards.cluster.schedulers();
        let loads = schedulers.iter();
        loads
            .map(|(pool, scheduler)| (pool.clone(), scheduler.lock().local_sessions()))
            .collect()
    }
}
