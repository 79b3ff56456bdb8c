//! Reads the committed state from a store without starting Raft.

use std::collections::BTreeSet;
use std::sync::Arc;

use guideway_plan::NodeId;
use guideway_state::state::Applied;
use openraft::StorageHelper;
use tokio::sync::watch;

use crate::raft::state_machine::{SnapshotPressure, StateMachine};
use crate::store::Store;

/// Applies the snapshot and the entries that are known to be committed, and publishes the state. Also returns the voters.
pub(crate) async fn apply_committed(
    store: &Store,
    node: NodeId,
    published: Arc<watch::Sender<Applied>>,
) -> Result<(StateMachine, BTreeSet<NodeId>), String> {
    let mut machine = StateMachine::new(store.snapshots.clone(), published, SnapshotPressure::new(u64::MAX));
    let mut log = store.log.clone();
    let found = StorageHelper::new(&mut log, &mut machine)
        .with_id(node.0)
        .get_initial_state()
        .await;
    let found = found.map_err(|error| error.to_string())?;
    let voters = found.membership_state.effective().voter_ids().map(NodeId).collect();
    Ok((machine, voters))
}
