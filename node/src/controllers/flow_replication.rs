//! Pushes this node's proxied UDP flows to every peer, over the peer transport, and expires those of lost peers.
//!
//! One task runs a loop for each peer, so a slow peer does not hold up the others. It runs until the servers stop, because a
//! node that is shutting down still has flows. Dropping it loses nothing but the batches under way.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use guideway_consensus::Consensus;
use guideway_dataplane::{FlowReplicas, ReplicationCursor};
use guideway_plan::NodeId;
use guideway_state::State;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::system::timers::aligned_interval;

/// The least time between two batches to a peer that is up to date. With the round trip, it bounds how long a flow is on
/// one node only.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);
/// How often an idle stream is checked, and records are expired.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until it is dropped.
pub(crate) async fn run(consensus: Consensus, replicas: Arc<FlowReplicas>) {
    let (states, changes) = (consensus.watch(), watch::Sender::new(()));
    let mut ticks = aligned_interval(KEEPALIVE_INTERVAL);
    let (mut streams, mut served) = (FuturesUnordered::new(), BTreeSet::from([consensus.node_id()]));
    loop {
        tokio::select! {
            Some(peer) = streams.next() => drop(served.remove(&peer)),
            _ = ticks.tick() => {
                let state = states.borrow().state.clone();
                if state.serving_nodes().nth(1).is_some() {
                    let wake = changes.clone();
                    replicas.enable(move || wake.send_replace(()));
                    let new = state.serving_nodes().map(|(peer, _)| peer).filter(|peer| served.insert(*peer));
                    streams.extend(new.map(|peer| push(&consensus, &replicas, peer, changes.subscribe())));
                }
                if replicas.has_records_of_peers() {
                    let replicas = Arc::clone(&replicas);
                    tokio::task::spawn_blocking(move || replicas.expire(|peer| is_live(&state, peer)));
                }
            }
        }
    }
}

fn is_live(state: &State, node: NodeId) -> bool {
    state.node(node).is_some_and(|record| record.live)
}

/// Keeps a peer up to date while it is a member, and returns it.
async fn push(
    consensus: &Consensus,
    replicas: &FlowReplicas,
    peer: NodeId,
    mut changes: watch::Receiver<()>,
) -> NodeId {
    let (states, mut cursor) = (consensus.watch(), ReplicationCursor::new(consensus.node_id()));
    let mut is_idle = false;
    while states.borrow().state.node(peer).is_some() {
        changes.mark_unchanged();
        let mut batch = replicas.next_batch(&mut cursor, is_idle);
        if !batch.request.is_empty() {
            let request = std::mem::take(&mut batch.request);
            let response = consensus.call_peer(peer, request.into(), REQUEST_TIMEOUT).await;
            if !replicas.acknowledge(&mut cursor, &batch, &response.unwrap_or_default()) {
                sleep(RETRY_INTERVAL).await;
                continue;
            }
        }
        if batch.has_more {
            tokio::task::yield_now().await;
        } else {
            sleep(BATCH_INTERVAL).await;
            is_idle = timeout(KEEPALIVE_INTERVAL, changes.changed()).await.is_err();
        }
    }
    peer
}
