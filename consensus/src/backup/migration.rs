//! Brings a cluster whose level is too old to be served to [`level::PREVIOUS`].
//!
//! One task, [`run`], runs on every node, and idles unless it is the leader. It owns nothing, and ends with the migration or when the node stops.

mod commands;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use guideway_resources::level;
use guideway_state::state::Applied;
use guideway_state::{Outcome, Refusal};

pub(super) use self::commands::Migration;
use crate::raft::context::{Context, blocking};
use crate::raft::propose::{ProposeError, Proposer};
use crate::raft::read::{self, ReadError};

/// Pause between two reads of the level and the leader.
const INTERVAL: Duration = Duration::from_millis(250);

/// Pause after a failed attempt.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
enum MigrationError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("cannot save a backup as {path:?}: {source}; the data directory needs room for it")]
    Backup { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("the migration was refused: {0}")]
    Refused(Box<Refusal>),
}

pub(crate) async fn run(context: Arc<Context>, proposer: Arc<Proposer>) {
    let mut pause = Duration::ZERO;
    while !context.shutdown.pause(pause).await && context.applied.current().state.level() < level::PREVIOUS {
        pause = INTERVAL;
        if context.raft.leader() == Some(context.id())
            && let Err(error) = migrate(&context, &proposer).await
        {
            tracing::error!(%error, "failed to raise the cluster level; retrying");
            pause = RETRY_PAUSE;
        }
    }
}

async fn migrate(context: &Context, proposer: &Proposer) -> Result<(), MigrationError> {
    // The log may have entries that this node has not applied yet, even a `Finalize`.
    let applied = read::linearizable(context, context.request_timeout()).await?;
    let (from, to) = (applied.state.level(), level::PREVIOUS);
    if from >= to {
        return Ok(());
    }
    let path = context.config.data_dir.join(format!("level-{from}.backup"));
    let target = path.clone();
    let prepared = blocking(move || save_backup(&applied, &target).map(|()| Migration::of(&applied.state))).await;
    let migration = match prepared.map_err(io::Error::other).flatten() {
        Ok(migration) => migration,
        Err(source) => return Err(MigrationError::Backup { path, source }),
    };
    for command in &migration.commands {
        if let Outcome::Refused(refusal) = proposer.propose(command).await?.outcome {
            return Err(MigrationError::Refused(Box::new(refusal)));
        }
    }
    for warning in migration.plain_services {
        tracing::warn!("{warning}");
    }
    tracing::warn!(from, to, backup = %path.display(), "raised the cluster level; the backup is for the previous version");
    Ok(())
}

/// Blocks on the disk. The file gets its name only when it is complete.
fn save_backup(applied: &Applied, path: &Path) -> io::Result<()> {
    let directory = path.parent().unwrap_or(path);
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    for chunk in crate::backup::backup(applied) {
        file.write_all(&chunk)?;
    }
    file.as_file().sync_all()?;
    file.persist(path)?;
    std::fs::File::open(directory)?.sync_all()
}
