//! Reads a store whose disk is full or read-only. sled writes while it opens a database, so a temporary copy is opened instead.

use std::path::{Path, PathBuf};

use super::{DIRECTORY, OpenError, Store, WATERMARK_FILE, database};

/// In memory, and so writable when the root file system is not.
const SHARED_MEMORY: &str = "/dev/shm";

impl Store {
    /// Opens a copy of the store in `data_dir`, which is deleted when it is closed. Blocks on the disk.
    pub(crate) fn open_copy(data_dir: &Path) -> Result<Store, OpenError> {
        open_copy_in(data_dir, Path::new(SHARED_MEMORY)).or_else(|error| match error {
            OpenError::Io { .. } => open_copy_in(data_dir, &std::env::temp_dir()),
            OpenError::Corrupted { .. } => Err(error),
        })
    }
}

fn open_copy_in(data_dir: &Path, parent: &Path) -> Result<Store, OpenError> {
    let copy = || {
        let directory = tempfile::Builder::new().prefix("guideway-store-").tempdir_in(parent)?;
        database::copy_files(&data_dir.join(DIRECTORY), &directory.path().join(DIRECTORY))?;
        std::fs::copy(data_dir.join(WATERMARK_FILE), directory.path().join(WATERMARK_FILE))?;
        Ok(directory)
    };
    let directory = copy().map_err(|source| OpenError::Io {
        path: parent.to_owned(),
        source,
    })?;
    let original = |path: PathBuf| data_dir.join(path.strip_prefix(directory.path()).unwrap_or(&path));
    match Store::open(directory.path(), false) {
        Ok(store) => Ok(Store {
            copy: Some(directory),
            ..store
        }),
        Err(OpenError::Corrupted { path, index, problem }) => Err(OpenError::Corrupted {
            path: original(path),
            index,
            problem,
        }),
        Err(error) => Err(error),
    }
}
