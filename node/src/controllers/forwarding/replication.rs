//! Pulls the replication stream of kernel forwarding from every peer, over the peer transport.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use guideway_consensus::Consensus;
use guideway_plan::NodeId;
use guideway_state::State;
use tokio::task::spawn_blocking;

use crate::data_path::forwarding::Forwarding;
use crate::system::timers::aligned_interval;

/// With the forwarder's sweep, this bounds how long a lost replication record stays unrepaired. An idle peer delays its response
/// until something changes.
const PULL_INTERVAL: Duration = Duration::from_millis(200);
const PULL_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until it is dropped. A slow peer does not hold up the others.
pub(crate) async fn run(consensus: Consensus, forwarding: Arc<Forwarding>) {
    let mut states = consensus.watch();
    let mut ticks = aligned_interval(PULL_INTERVAL);
    let (mut pulls, mut busy) = (FuturesUnordered::new(), BTreeSet::from([consensus.node_id()]));
    loop {
        let is_any_due = pulls.is_empty()
            || states
                .borrow()
                .state
                .serving_nodes()
                .any(|(peer, _)| !busy.contains(&peer));
        tokio::select! {
            Some(peer) = pulls.next() => drop(busy.remove(&peer)),
            _ = ticks.tick(), if is_any_due => {
                let state = states.borrow().state.clone();
                if is_needed(&state, &forwarding) {
                    let idle = state.serving_nodes().map(|(peer, _)| peer).filter(|peer| busy.insert(*peer));
                    pulls.extend(idle.map(|peer| catch_up(&consensus, &forwarding, peer)));
                } else if pulls.is_empty() {
                    super::wait_for_use(&mut states, &forwarding).await;
                }
            }
        }
    }
}

pub(super) fn is_needed(state: &State, forwarding: &Forwarding) -> bool {
    state.address_pools().next().is_some() || forwarding.has_routes()
}

/// Pulls until the peer has nothing more and this node is not busy, and returns it.
async fn catch_up(consensus: &Consensus, forwarding: &Arc<Forwarding>, peer: NodeId) -> NodeId {
    loop {
        let own = Arc::clone(forwarding);
        let pull = match own.forwarder.try_pull(peer) {
            None => spawn_blocking(move || own.forwarder.pull(peer)).await.ok().flatten(),
            pull => pull,
        };
        let Some(pull) = pull else { return peer };
        let response = consensus
            .call_peer(peer, pull.request.clone().into(), PULL_TIMEOUT)
            .await
            .ok();
        let (own, has_answered) = (Arc::clone(forwarding), response.is_some());
        let has_more = spawn_blocking(move || own.forwarder.receive(&pull, response.as_deref())).await;
        match (has_more.unwrap_or(false), forwarding.forwarder.busy_interval()) {
            (true, _) => {}
            (false, Some(pause)) if has_answered => tokio::time::sleep(pause).await,
            (false, _) => return peer,
        }
    }
}
