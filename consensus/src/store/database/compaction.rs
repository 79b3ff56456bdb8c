//! Rewrites the database into a new file, which gives the space and the memory of removed data back.
//!
//! The copy is made beside the log's writes, which note their keys. Writes wait only while those keys are copied again and the new
//! file takes the place of the old one. That is one rename, so a crash leaves either file, and both have every synced write.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use super::{Database, Tree, Trees, closed, files};

/// Where the copy is made, below the database's directory.
const DIRECTORY: &str = "compaction";

/// Bytes copied between two flushes.
const FLUSH_BYTES: usize = 256 << 10;

impl Database {
    /// Bytes that have been removed since the last compaction. For a file that was found at the start, it is an estimate.
    pub(crate) fn removed_bytes(&self) -> u64 {
        self.removed_bytes.load(Ordering::Relaxed)
    }

    /// Counts what the file has beyond the usual overhead of `live_bytes` as removed.
    pub(in crate::store) fn estimate_removed_bytes(&self, live_bytes: u64) -> io::Result<()> {
        let usual = 4 * (live_bytes + super::SEGMENT as u64);
        let length = self.trees()?.file.metadata()?.len();
        self.removed_bytes
            .store(length.saturating_sub(usual), Ordering::Relaxed);
        Ok(())
    }

    /// After an error the database is as before, or closed if it is unknown which file a restart would find.
    pub(crate) fn compact(&self) -> io::Result<()> {
        self.remove_copy()?;
        let removed = self.removed_bytes();
        *self.changed_keys() = Some(BTreeSet::new());
        let directory = self.path.join(DIRECTORY);
        let result = (self.copy_into(&directory)).and_then(|copy| self.replace_with(copy, &directory));
        *self.changed_keys() = None;
        if result.is_ok() {
            self.removed_bytes.fetch_sub(removed, Ordering::Relaxed);
        }
        result.and(self.remove_copy())
    }

    /// Removes the files of a compaction. Without its directory `blobs`, a page that sled wanted to put there fails its write, instead
    /// of being lost at the next start.
    pub(super) fn remove_copy(&self) -> io::Result<()> {
        let directory = self.path.join(DIRECTORY);
        files::remove(&directory, |_| true)?;
        match std::fs::remove_dir(directory.join("blobs")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn copy_into(&self, directory: &Path) -> io::Result<Trees> {
        let (old, new) = (self.trees()?, Trees::open(directory)?);
        let mut unflushed = 0;
        for tree in Tree::ALL {
            for item in old.get(tree) {
                let (key, value) = item?;
                unflushed += key.len() + value.len();
                new.get(tree).insert(key, value)?;
                if unflushed >= FLUSH_BYTES {
                    unflushed = 0;
                    new.database.flush()?;
                    // Another process may be waiting for the lock, which `old` holds.
                    self.trees()?;
                    std::thread::yield_now();
                }
            }
        }
        new.sync()?;
        // Opening it again empties its cache.
        drop(new);
        Trees::open(directory)
    }

    fn replace_with(&self, new: Trees, directory: &Path) -> io::Result<()> {
        let mut current = self.trees.write().unwrap_or_else(PoisonError::into_inner);
        let old = current.clone().ok_or_else(closed)?;
        for (tree, key) in self.changed_keys().take().unwrap_or_default() {
            match old.get(tree).get(&key)? {
                Some(value) => new.get(tree).insert(key, value)?,
                None => new.get(tree).remove(key)?,
            };
        }
        new.sync()?;
        // They describe the old file.
        files::remove_page_tables(&self.path)?;
        std::fs::rename(directory.join(files::DATA), self.path.join(files::DATA))?;
        let synced = files::sync_directory(&self.path);
        *current = synced.is_ok().then_some(new);
        // Freeing the old database takes a while, and writes need not wait for it.
        drop(current);
        drop(old);
        synced
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use super::*;

    fn record(index: u64) -> Vec<u8> {
        index.to_be_bytes().repeat(3_000)
    }

    fn assert_has(database: &Database, wanted: std::ops::Range<u64>) {
        let entries = database
            .entries_from(0)
            .expect("read")
            .map(|entry| entry.expect("valid"));
        let indexes = entries.map(|(index, bytes)| (bytes == record(index)).then_some(index));
        assert_eq!(Vec::from_iter(indexes), Vec::from_iter(wanted.map(Some)));
    }

    fn file_bytes(path: &Path) -> u64 {
        std::fs::metadata(path.join(files::DATA)).expect("exists").len()
    }

    #[test]
    fn space_is_returned_and_writes_meanwhile_are_kept() {
        let dir = tempfile::tempdir().expect("a directory");
        let database = Database::open(dir.path()).expect("opened");
        (0..2_000).for_each(|index| database.put_entry(index, &record(index)).expect("written"));
        database.sync().expect("synced");
        let before = file_bytes(dir.path());
        for index in 0..1_950 {
            database.remove_entry(index).expect("removed");
        }
        let is_done = AtomicBool::new(false);
        let end = std::thread::scope(|scope| {
            let writer = scope.spawn(|| {
                let mut next = 2_000;
                while !is_done.load(Ordering::Relaxed) {
                    database.put_entry(next, &record(next)).expect("written");
                    database.remove_entry(next - 50).expect("removed");
                    database.sync().expect("synced");
                    next += 1;
                }
                next
            });
            let compacted = (0..3).try_for_each(|_| database.compact());
            is_done.store(true, Ordering::Relaxed);
            compacted.expect("compacted");
            writer.join().expect("no panic")
        });
        assert_has(&database, end - 50..end);
        assert!(Database::open(dir.path()).is_err(), "the new file is locked");
        database.compact().expect("compacted");
        assert!(
            file_bytes(dir.path()) < before / 4,
            "{} of {before} bytes",
            file_bytes(dir.path())
        );
        database.put_entry(end, &record(end)).expect("written");
        database.sync().expect("synced");
        database.close();
        assert_has(&Database::open(dir.path()).expect("opened again"), end - 50..end + 1);
    }

    /// A crash just before the rename leaves the old file without a page table.
    #[test]
    fn a_file_that_was_reused_opens_without_its_page_table() {
        let dir = tempfile::tempdir().expect("a directory");
        for round in 0..6 {
            let database = Database::open(dir.path()).expect("opened");
            for index in round * 300..(round + 1) * 300 {
                database.put_entry(index, &record(index)).expect("written");
                if let Some(old) = index.checked_sub(100) {
                    database.remove_entry(old).expect("removed");
                }
            }
            database.sync().expect("synced");
            database.close();
        }
        files::remove_page_tables(dir.path()).expect("removed");
        assert_has(&Database::open(dir.path()).expect("opened"), 1_700..1_800);
    }
}
