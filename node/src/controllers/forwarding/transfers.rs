//! Makes a starting node wait until it has its peers' flows, and a stopping one until a peer has its own.

use std::time::{Duration, Instant};

use guideway_consensus::Consensus;
use guideway_forwarding::Forwarder;
use tokio::time::sleep;

use crate::controllers::node_name::node_name;
use crate::data_path::DataPath;
use crate::system::notify;
use crate::telemetry::readiness::Readiness;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

const STARTING: &str = "waiting for the flow table";

/// Fails readiness at once, and returns the task that passes it again. A peer that joins later does not affect readiness.
pub(crate) fn await_flows(consensus: Consensus, data_path: DataPath, readiness: Readiness) -> impl Future<Output = ()> {
    readiness.set_awaited_flows(Some(STARTING.to_owned()));
    async move {
        loop {
            // Until then the state may lack the routes that need flows.
            let has_started = readiness.has_started();
            let awaited = awaited(&consensus, &data_path).await;
            let is_done = has_started && awaited.is_none();
            readiness.set_awaited_flows(awaited);
            if is_done {
                return std::future::pending().await;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

async fn awaited(consensus: &Consensus, data_path: &DataPath) -> Option<String> {
    if data_path.plan().is_none() || !super::replication::is_needed(&data_path.state(), data_path.forwarding()) {
        return None;
    }
    let Some(peers) = data_path
        .block_on_forwarder(|forwarder| forwarder.awaited_peers())
        .await?
    else {
        return Some(STARTING.to_owned());
    };
    let names = Vec::from_iter(peers.into_iter().map(|peer| node_name(consensus, peer)));
    (!names.is_empty()).then(|| format!("waiting for the flows of {}", names.join(" and ")))
}

/// Leaves the flows to the peers once the addresses have moved, and waits until those have all counts and closes.
pub(crate) async fn retire(data_path: &DataPath) {
    /// A peer that does not answer for this long counts as lost.
    const DEADLINE: Duration = Duration::from_secs(3);
    let began = Instant::now();
    // The second round is for the packets that have come during the first, from hosts that had not heard of the move yet.
    for _ in 0..2 {
        data_path.block_on_forwarder(Forwarder::retire).await;
        while data_path.block_on_forwarder(Forwarder::has_retired).await == Some(false) && began.elapsed() < DEADLINE {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Waits, at most for `deadline`, while a peer is about to have this node's flows. Returns for how long.
pub(crate) async fn await_reader(data_path: &DataPath, deadline: Duration) -> Duration {
    const MESSAGE: &str = "waiting for another node to copy this node's flows";
    let began = Instant::now();
    let is_awaited = || data_path.block_on_forwarder(move |forwarder| forwarder.awaits_reader(began.elapsed()));
    if is_awaited().await != Some(true) {
        return Duration::ZERO;
    }
    tracing::info!("{MESSAGE}");
    notify::status(MESSAGE);
    while is_awaited().await == Some(true) {
        if began.elapsed() >= deadline {
            tracing::warn!("shutdown.deadline has passed before another node had this node's flows");
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    notify::status("");
    began.elapsed()
}
