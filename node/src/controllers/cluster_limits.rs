//! Carries the reports of limits with `scope: Cluster` to every peer, over the peer transport.
//!
//! One task lives here. It runs until the servers stop, because the connections of a node that is shutting down still
//! count. While the plan has no such limit it sleeps without a timer.

use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use guideway_consensus::{Consensus, LeaderContact};
use guideway_dataplane::ClusterLimits;
use guideway_plan::NodeId;
use guideway_state::State;
use tokio::sync::Notify;
use tokio::time::sleep;

/// A peer gets its next request only after this. Shorter than its lease, so that one lost request does not end that.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1500);

#[derive(Default)]
struct Wakeup(Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Runs until it is dropped. A slow peer does not hold up the others.
pub(crate) async fn run(consensus: Consensus, limits: ClusterLimits) {
    let (states, wakeup) = (consensus.watch(), Arc::new(Wakeup::default()));
    limits.set_waker(Waker::from(Arc::clone(&wakeup)));
    let mut requests = FuturesUnordered::new();
    loop {
        let delay = limits.next_round();
        if delay == Some(Duration::ZERO) {
            let state = states.borrow().state.clone();
            let is_confirmed = is_liveness_confirmed(&consensus, &state);
            let sharing = state.serving_nodes().filter(|(_, record)| record.live || !is_confirmed);
            let members: Vec<NodeId> = sharing.map(|(member, _)| member).collect();
            let round = limits.begin_round(&members);
            let request = (round.report.sequence, Bytes::from(round.report.encode()));
            let peers = round.peers.into_iter();
            requests.extend(peers.map(|peer| exchange(&consensus, &limits, peer, request.clone())));
        }
        tokio::select! {
            Some(()) = requests.next() => {}
            () = wakeup.0.notified() => {}
            () = sleep(delay.unwrap_or_default()), if delay.is_some() => {}
        }
    }
}

/// Whether a node that is not live loses its share. A witness exchanges no counts, so of two nodes beside it the one with a
/// leader is the majority.
pub(super) fn is_liveness_confirmed(consensus: &Consensus, state: &State) -> bool {
    state.witnesses().next().is_some() && matches!(consensus.leader_contact(), LeaderContact::Current)
}

async fn exchange(consensus: &Consensus, limits: &ClusterLimits, peer: NodeId, (round, request): (u64, Bytes)) {
    let response = consensus.call_peer(peer, request, REQUEST_TIMEOUT).await.ok();
    limits.receive(peer, round, response.as_deref());
}
