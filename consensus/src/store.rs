//! The store of one node: log, vote and snapshots on disk.
//!
//! ```text
//! data_dir/store/        sled: entries, metadata records, snapshot chunks
//! data_dir/acknowledged  the durable watermark (see `watermark`)
//! ```
//! One thread per store writes the log (`writer`); a snapshot is written by the task that builds or receives it. After
//! a failed write or sync, every operation fails until the store is reopened and checked.
//!
//! sled returns neither disk space nor memory, so the database is rewritten from time to time (`database::compaction`).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::database::Database;
pub(crate) use self::log::LogStore;
pub(crate) use self::snapshot::{CHUNK_LIMIT, Snapshots, StoredSnapshot};
use self::watermark::WatermarkFile;
use crate::config::error::{StartError, is_unwritable};

#[cfg(test)]
mod bounded;
mod check;
mod copy;
#[cfg(test)]
mod damage;
mod database;
mod log;
mod meta;
pub(crate) mod record;
mod snapshot;
mod sync_timer;
mod watermark;
mod writer;

/// The database's directory in the data directory.
pub(crate) const DIRECTORY: &str = "store";
/// The watermark file in the data directory.
pub(crate) const WATERMARK_FILE: &str = "acknowledged";

/// Why a store cannot be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OpenError {
    /// A file cannot be read or written.
    #[error("{path:?}: {source}")]
    Io { path: PathBuf, source: std::io::Error },
    /// Acknowledged data is missing or unreadable.
    #[error("{path:?} is corrupt at log index {index}: {problem}")]
    Corrupted { path: PathBuf, index: u64, problem: String },
}

impl OpenError {
    /// Whether the disk is full or read-only, so that the store may still be read.
    pub(crate) fn is_unwritable(&self) -> bool {
        matches!(self, OpenError::Io { source, .. } if is_unwritable(source))
    }
}

/// An open store.
pub(crate) struct Store {
    pub(crate) log: LogStore,
    pub(crate) snapshots: Arc<Snapshots>,
    database: Arc<Database>,
    writer: writer::Handle,
    /// The directory of a temporary copy.
    copy: Option<tempfile::TempDir>,
}

impl Store {
    /// Opens and checks the store in `data_dir`; makes it if `fresh`. Blocks on the disk.
    pub(crate) fn open(data_dir: &Path, fresh: bool) -> Result<Store, OpenError> {
        let watermark_path = data_dir.join(WATERMARK_FILE);
        let path = data_dir.join(DIRECTORY);
        let io = |path: &Path| {
            let path = path.to_owned();
            move |source| OpenError::Io { path, source }
        };
        if fresh && !watermark_path.exists() {
            WatermarkFile::create(&watermark_path).map_err(io(&watermark_path))?;
        }
        let watermark_file = WatermarkFile::open(&watermark_path).map_err(|source| match source.kind() {
            std::io::ErrorKind::NotFound | std::io::ErrorKind::InvalidData => OpenError::Corrupted {
                path: watermark_path.clone(),
                index: 0,
                problem: source.to_string(),
            },
            _ => io(&watermark_path)(source),
        })?;
        let acknowledged = watermark_file.watermark();
        // Log first, because sled may abort the process on corrupt files.
        let last_log_id = acknowledged.last.map(|last| last.to_string());
        let vote = acknowledged.vote.map(|vote| vote.to_string());
        tracing::info!(?path, last_log_id, vote, "opening the store");
        let damaged = |source: std::io::Error| check::damaged(&path, acknowledged, source);
        let database = Arc::new(Database::open(&path).map_err(damaged)?);
        let found = check::check(&database, acknowledged)?;
        let live_bytes = found.bytes + found.manifest.as_ref().map_or(0, |manifest| manifest.bytes);
        database.estimate_removed_bytes(live_bytes).map_err(io(&path))?;
        let snapshots = Snapshots::new(database.clone(), found.manifest.clone());
        let (log, writer) = log::open(database.clone(), watermark_file, found);
        Ok(Store {
            log,
            snapshots,
            database,
            writer,
            copy: None,
        })
    }

    /// Finishes pending writes, syncs and closes the files, even if other handles remain. Blocks on the disk.
    pub(crate) fn close(self) {
        self.writer.stop();
        self.database.close();
        drop(self.copy);
    }
}

impl From<OpenError> for StartError {
    fn from(error: OpenError) -> StartError {
        match error {
            OpenError::Io { path, source } => StartError::Io { path, source },
            OpenError::Corrupted { path, index, problem } => StartError::Corrupted { path, index, problem },
        }
    }
}
