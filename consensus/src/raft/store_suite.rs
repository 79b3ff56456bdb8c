//! Runs openraft's storage test suite against this store.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;
use tokio::sync::watch;

use crate::raft::state_machine::{SnapshotPressure, StateMachine};
use crate::runtime::raft_types::Types;
use crate::store::{LogStore, Store};

struct Builder;

impl StoreBuilder<Types, LogStore, StateMachine, (Store, TempDir)> for Builder {
    async fn build(&self) -> Result<((Store, TempDir), LogStore, StateMachine), StorageError<Types>> {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::open(dir.path(), true).expect("a new store");
        let (published, _) = watch::channel(Default::default());
        let machine = StateMachine::new(
            store.snapshots.clone(),
            published.into(),
            SnapshotPressure::new(u64::MAX),
        );
        let log = store.log.clone();
        Ok(((store, dir), log, machine))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn openrafts_suite_passes() {
    Suite::test_all(Builder).await.expect("every case");
}
