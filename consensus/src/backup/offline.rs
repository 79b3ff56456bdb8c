//! The data directory of a stopped node.

use std::collections::BTreeSet;
use std::path::Path;

use futures_util::stream;
use guideway_plan::NodeId;
use guideway_state::state::Applied;
use openraft::RaftLogReader;
use openraft::storage::RaftStateMachine;
use tokio::sync::watch;

use crate::config::error::StartError;
use crate::identity::file::Identity;
use crate::raft::context::blocking;
use crate::raft::stored;
use crate::store::{OpenError, Store};

/// An exclusively opened data directory, with its whole log applied.
///
/// The stored commit index lags, so the entries after it may have been acknowledged too.
pub struct Stopped {
    pub(crate) store: Store,
    pub(crate) node: NodeId,
    /// The state after the last log entry.
    pub(crate) applied: Applied,
    /// The stored commit index.
    pub(crate) committed: u64,
    pub(crate) voters: BTreeSet<NodeId>,
    /// Why the disk takes no writes, if `store` is a copy for that reason.
    pub(crate) unwritable: Option<StartError>,
}

impl Stopped {
    /// Opens a data directory. Disk I/O runs on blocking threads.
    ///
    /// # Errors
    /// The directory holds no node, is in use, or is corrupt.
    pub async fn open(data_dir: &Path) -> Result<Stopped, StartError> {
        let identity = Identity::read(data_dir).map_err(StartError::io(data_dir))?;
        let identity = identity.ok_or_else(|| StartError::NotInitialised {
            path: data_dir.to_owned(),
        })?;
        let path = data_dir.to_owned();
        let open = move || match Store::open(&path, false) {
            Err(error) if error.is_unwritable() => match Store::open_copy(&path) {
                Ok(copy) => Ok((copy, Some(error.into()))),
                Err(OpenError::Io { .. }) => Err(error),
                Err(corrupted) => Err(corrupted),
            },
            opened => opened.map(|store| (store, None)),
        };
        let (store, unwritable) = blocking(open).await??;
        match read(&store, identity.node).await {
            Ok((applied, committed, voters)) => Ok(Stopped {
                store,
                node: identity.node,
                applied,
                committed,
                voters,
                unwritable,
            }),
            Err(problem) => {
                blocking(move || store.close()).await?;
                Err(StartError::Raft { problem })
            }
        }
    }

    /// The state after the last log entry.
    pub fn applied(&self) -> &Applied {
        &self.applied
    }

    /// Closes the store and releases its lock.
    pub async fn close(self) {
        let store = self.store;
        if blocking(move || store.close()).await.is_err() {
            tracing::error!("failed to close the store cleanly");
        }
    }
}

/// The state after the last entry, the last index known committed, and the voters.
async fn read(store: &Store, node: NodeId) -> Result<(Applied, u64, BTreeSet<NodeId>), String> {
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let (published, watched) = watch::channel(Applied::default());
    let (mut machine, voters) = stored::apply_committed(store, node, published.into()).await?;
    let mut log = store.log.clone();
    let (applied, _) = machine.applied_state().await.map_err(|error| text(&error))?;
    let committed = applied.map_or(0, |applied| applied.index);
    let first = applied.map_or(0, |applied| applied.index + 1);
    let entries = log.try_get_log_entries(first..).await.map_err(|error| text(&error))?;
    let entries = entries.into_iter().map(|entry| Ok((entry, None)));
    let rest = machine.apply(stream::iter(entries)).await;
    rest.map_err(|error| text(&error))?;
    let state = watched.borrow().clone();
    Ok((state, committed, voters))
}
