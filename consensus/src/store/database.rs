//! The only module that uses sled.
//!
//! Three trees: `log` (entries), `meta` (small records) and `snapshot` (chunks). What sled 0.34 needs from its user:
//! - Its `flush` waits for `sync_file_range`, which leaves the disk's cache and the file's size out. [`Database::sync`]
//!   calls `fdatasync` on the same file after it. The directory is synced once, when the files are made.
//! - It never syncs its settings file, and refuses to open with a torn one. [`Database::open`] syncs the file, and removes
//!   it if a power cut came first: sled writes it again from the constants here. It also refuses the half-written page
//!   table that a full disk or a kill leaves, so that is removed too.
//! - A page that is longer than a quarter of a segment goes into a file of its own that sled never syncs. Values are
//!   therefore split into pieces, so that a page full of them stays below that.
//! - It gives the space of removed pages back to itself, not to the file system, and its cache evicts pages so late that it may
//!   hold all live data. [`Database::compact`] returns both.
//! - Unless it is flushed it writes a whole segment with one call, which keeps a core from relay threads for
//!   milliseconds. The log is synced as it is written; a snapshot is flushed bit by bit, while it is written and while
//!   it is removed.
//! - It leaves old pages and write buffers, a segment each, in a list of the calling thread, which may not call it again for months.
//!   [`EpochFlush`] frees them.
//! - It may panic when its files are corrupt; [`Database::open`] turns that into an error.

mod compaction;
mod files;

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use bytes::{Bytes, BytesMut};

pub(super) use self::files::copy_files;

/// Segment size; a quarter of it bounds a page.
const SEGMENT: usize = 2 << 20;

/// Longest piece of a value. sled splits a leaf that has more than 16 items the next time it passes by, so 20 pieces
/// must fit into a page.
const PIECE: usize = 16 << 10;
const _: () = assert!(20 * (PIECE + 64) < SEGMENT / 4);

/// Snapshot pieces deleted between two flushes, because sled rewrites the remainder of their pages.
const REMOVAL_BATCH: usize = 4;

/// Memory for pages. The log's tail is kept in memory elsewhere, and the rest is rarely read.
const CACHE: u64 = 1 << 20;

/// An open database. All calls block on the disk.
pub(crate) struct Database {
    path: PathBuf,
    /// Each write holds the read lock.
    trees: RwLock<Option<Trees>>,
    /// The keys that have been written since a compaction began; `None` while there is none.
    changed_keys: Mutex<Option<ChangedKeys>>,
    removed_bytes: AtomicU64,
}

type ChangedKeys = BTreeSet<(Tree, Vec<u8>)>;

#[derive(Clone)]
struct Trees {
    database: sled::Db,
    file: Arc<File>,
    log: sled::Tree,
    meta: sled::Tree,
    snapshot: sled::Tree,
    /// Last, because closing the database leaves garbage too.
    garbage: EpochFlush,
}

/// When dropped, frees what sled has retired on this thread. sled reclaims memory by epochs, which hardly advance on a quiet node.
#[derive(Clone)]
struct EpochFlush;

impl Drop for EpochFlush {
    fn drop(&mut self) {
        // The first flush moves the thread's garbage to the global list, where it expires after two more epochs.
        (0..3).for_each(|_| sled::crossbeam_pin().flush());
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tree {
    Log,
    Meta,
    Snapshot,
}

impl Database {
    /// Opens the database in `path`, making it if it is not there.
    pub(crate) fn open(path: &Path) -> io::Result<Database> {
        let database = Database {
            path: path.to_owned(),
            trees: RwLock::new(Some(Trees::open(path)?)),
            changed_keys: Mutex::default(),
            removed_bytes: AtomicU64::new(0),
        };
        database.remove_copy()?;
        database.sync()?;
        File::open(path.join(files::SETTINGS))?.sync_all()?;
        files::sync_directory(path)?;
        if let Some(parent) = path.parent() {
            files::sync_directory(parent)?;
        }
        Ok(database)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Makes all earlier writes durable.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.trees()?.sync()
    }

    /// Closes the files. Calls in progress finish, and later ones fail.
    pub(crate) fn close(&self) {
        drop(self.trees.write().unwrap_or_else(PoisonError::into_inner).take());
    }

    /// Writes a small record.
    pub(crate) fn put_meta(&self, key: &str, value: &[u8]) -> io::Result<()> {
        self.write(Tree::Meta, key.as_bytes(), Some(value)).map(drop)
    }

    /// Reads a small record.
    pub(crate) fn meta(&self, key: &str) -> io::Result<Option<Bytes>> {
        Ok(self.trees()?.meta.get(key)?.map(|value| Bytes::copy_from_slice(&value)))
    }

    /// Writes the record of an entry.
    pub(crate) fn put_entry(&self, index: u64, record: &[u8]) -> io::Result<()> {
        self.put_pieces(Tree::Log, &index.to_be_bytes(), record)
    }

    /// Removes an entry; returns the length of its record, 0 if there was none.
    pub(crate) fn remove_entry(&self, index: u64) -> io::Result<u64> {
        let mut bytes = 0;
        for number in 0u16.. {
            let removed = self.write(
                Tree::Log,
                &[&index.to_be_bytes()[..], &number.to_be_bytes()].concat(),
                None,
            )?;
            bytes += removed as u64;
            if removed < PIECE {
                break;
            }
        }
        Ok(bytes)
    }

    /// Iterates over the stored records from `index` on.
    pub(crate) fn entries_from(
        &self,
        index: u64,
    ) -> io::Result<impl Iterator<Item = io::Result<(u64, Bytes)>> + use<>> {
        let Trees { log, garbage, .. } = self.trees()?;
        Ok(Joined::new(log.range(index.to_be_bytes()..), garbage).map(|joined| {
            let (key, record) = joined?;
            let index = key.as_slice().try_into().map(u64::from_be_bytes);
            index
                .map(|index| (index, record))
                .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "a log key is not 8 bytes long"))
        }))
    }

    /// The index of the first stored entry.
    pub(crate) fn first_index(&self) -> io::Result<Option<u64>> {
        let first = self.trees()?.log.first()?;
        Ok(first.and_then(|(key, _)| number_of(&key)))
    }

    /// The newest entry that does not fit into `bytes` together with the later ones up to `last`.
    pub(crate) fn last_index_beyond(&self, last: u64, bytes: u64) -> io::Result<Option<u64>> {
        let mut sum = 0;
        for piece in self.trees()?.log.range(..last.saturating_add(1).to_be_bytes()).rev() {
            let (key, piece) = piece?;
            sum += piece.len() as u64;
            if sum > bytes {
                return Ok(number_of(&key));
            }
        }
        Ok(None)
    }

    /// Writes and flushes a snapshot chunk. It is durable only after a sync.
    pub(crate) fn put_chunk(&self, snapshot: u64, chunk: u32, bytes: &[u8]) -> io::Result<()> {
        self.put_pieces(Tree::Snapshot, &chunk_key(snapshot, chunk), bytes)?;
        self.trees()?.database.flush()?;
        Ok(())
    }

    /// Reads a chunk of a snapshot.
    pub(crate) fn chunk(&self, snapshot: u64, chunk: u32) -> io::Result<Option<Bytes>> {
        let trees = self.trees()?;
        let mut joined = Joined::new(trees.snapshot.scan_prefix(chunk_key(snapshot, chunk)), trees.garbage);
        Ok(joined.next().transpose()?.map(|(_, bytes)| bytes))
    }

    /// Deletes every snapshot that is not in `keep`.
    pub(crate) fn remove_other_snapshots(&self, keep: &BTreeSet<u64>) -> io::Result<()> {
        let trees = self.trees()?;
        let tree = &trees.snapshot;
        let mut next = tree.first()?;
        let mut removed = 0_usize;
        while let Some((key, _)) = next {
            match number_of(&key) {
                Some(snapshot) if keep.contains(&snapshot) => {
                    next = match snapshot.checked_add(1) {
                        Some(after) => tree.range(after.to_be_bytes()..).next().transpose()?,
                        None => None,
                    };
                }
                _ => {
                    self.write(Tree::Snapshot, &key, None)?;
                    removed += 1;
                    if removed.is_multiple_of(REMOVAL_BATCH) {
                        self.trees()?.database.flush()?;
                    }
                    next = tree.get_gt(&key)?;
                }
            }
        }
        Ok(())
    }

    fn put_pieces(&self, tree: Tree, key: &[u8], value: &[u8]) -> io::Result<()> {
        for (number, piece) in (0u16..).zip(value.chunks(PIECE)) {
            self.write(tree, &[key, &number.to_be_bytes()].concat(), Some(piece))?;
        }
        Ok(())
    }

    /// Sets or removes a key, and returns the length of its previous value. Every write passes here.
    fn write(&self, tree: Tree, key: &[u8], value: Option<&[u8]>) -> io::Result<usize> {
        let trees = self.trees.read().unwrap_or_else(PoisonError::into_inner);
        let target = trees.as_ref().ok_or_else(closed)?.get(tree);
        let before = match value {
            Some(value) => target.insert(key, value)?,
            None => target.remove(key)?,
        };
        if let Some(keys) = &mut *self.changed_keys() {
            keys.insert((tree, key.to_vec()));
        }
        let bytes = before.map_or(0, |before| before.len());
        self.removed_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        Ok(bytes)
    }

    fn trees(&self) -> io::Result<Trees> {
        let trees = self.trees.read().unwrap_or_else(PoisonError::into_inner);
        trees.clone().ok_or_else(closed)
    }

    fn changed_keys(&self) -> MutexGuard<'_, Option<ChangedKeys>> {
        self.changed_keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tree {
    const ALL: [Tree; 3] = [Tree::Log, Tree::Meta, Tree::Snapshot];
}

impl Trees {
    fn open(path: &Path) -> io::Result<Trees> {
        files::when_unlocked(|| {
            files::remove_unfinished(path)?;
            // Damaged files can make sled panic. It has then no thread and no lock left that outlives the unwinding.
            std::panic::catch_unwind(AssertUnwindSafe(|| Trees::open_once(path)))
                .unwrap_or_else(|panic| Err(error_of_panic(panic.as_ref())))
        })
    }

    fn open_once(path: &Path) -> io::Result<Trees> {
        let database = sled::Config::new()
            .path(path)
            .cache_capacity(CACHE)
            .segment_size(SEGMENT)
            .flush_every_ms(None)
            .open()?;
        Ok(Trees {
            file: Arc::new(File::open(path.join(files::DATA))?),
            log: database.open_tree("log")?,
            meta: database.open_tree("meta")?,
            snapshot: database.open_tree("snapshot")?,
            database,
            garbage: EpochFlush,
        })
    }

    fn get(&self, tree: Tree) -> &sled::Tree {
        match tree {
            Tree::Log => &self.log,
            Tree::Meta => &self.meta,
            Tree::Snapshot => &self.snapshot,
        }
    }

    fn sync(&self) -> io::Result<()> {
        self.database.flush()?;
        self.file.sync_data()
    }
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the store is closed")
}

/// A panic is evidence of damage, unless it comes from an error of the operating system.
fn error_of_panic(panic: &(dyn std::any::Any + Send)) -> io::Error {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no reason given");
    let kind = if text.contains("Os {") {
        io::ErrorKind::Other
    } else {
        io::ErrorKind::InvalidData
    };
    io::Error::new(kind, format!("sled failed: {text}"))
}

/// The log index or the snapshot's number at the start of a key.
fn number_of(key: &[u8]) -> Option<u64> {
    key.first_chunk().copied().map(u64::from_be_bytes)
}

fn chunk_key(snapshot: u64, chunk: u32) -> [u8; 12] {
    let mut key = [0; 12];
    key[..8].copy_from_slice(&snapshot.to_be_bytes());
    key[8..].copy_from_slice(&chunk.to_be_bytes());
    key
}

/// Reassembles split values. Yields each key, without the piece number, and its value.
struct Joined {
    pieces: sled::Iter,
    next: Option<(sled::IVec, sled::IVec)>,
    /// sled also rewrites pages while it reads.
    _garbage: EpochFlush,
}

impl Joined {
    fn new(pieces: sled::Iter, garbage: EpochFlush) -> Joined {
        Joined {
            pieces,
            next: None,
            _garbage: garbage,
        }
    }
}

impl Iterator for Joined {
    type Item = io::Result<(Vec<u8>, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        let (key, piece) = match self.next.take() {
            Some(piece) => piece,
            None => match self.pieces.next()? {
                Ok(piece) => piece,
                Err(error) => return Some(Err(error.into())),
            },
        };
        let stem = key.get(..key.len().saturating_sub(2)).unwrap_or_default().to_vec();
        let mut value = BytesMut::from(&*piece);
        loop {
            match self.pieces.next() {
                Some(Ok((key, piece))) if key.starts_with(&stem) && key.len() == stem.len() + 2 => {
                    value.extend_from_slice(&piece);
                }
                Some(Ok(piece)) => {
                    self.next = Some(piece);
                    return Some(Ok((stem, value.freeze())));
                }
                Some(Err(error)) => return Some(Err(error.into())),
                None => return Some(Ok((stem, value.freeze()))),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(length: usize) -> Vec<u8> {
        (0..length)
            .map(|position| position.to_le_bytes()[0] ^ position.to_le_bytes()[1])
            .collect()
    }

    #[test]
    fn values_round_trip_without_blob_files() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("store");
        let lengths = [1, PIECE - 1, PIECE, PIECE + 1, 3 * PIECE, 2 << 20];
        let database = Database::open(&path).expect("opened");
        for round in 0..20 {
            for (index, length) in (0..).zip(lengths) {
                database.put_entry(round * 10 + index, &value(length)).expect("written");
            }
        }
        database.sync().expect("synced");
        database.close();
        assert!(database.put_entry(0, b"late").is_err());

        let database = Database::open(&path).expect("opened again");
        let entries: Vec<_> = database
            .entries_from(10)
            .expect("read")
            .collect::<Result<_, _>>()
            .expect("valid");
        assert_eq!(entries.len(), 19 * lengths.len());
        for (index, record) in entries {
            let length = lengths[usize::try_from(index % 10).expect("small")];
            assert!(record == value(length), "entry {index}");
            assert_eq!(database.remove_entry(index).expect("removed"), length as u64);
        }
        assert_eq!(database.first_index().expect("read"), Some(0));
        assert_eq!(std::fs::read_dir(path.join("blobs")).expect("a directory").count(), 0);
    }

    #[test]
    fn chunk_is_flushed_without_sync() {
        let dir = tempfile::tempdir().expect("a directory");
        let database = Database::open(dir.path()).expect("opened");
        let chunk = b"what a snapshot holds";
        database.put_chunk(1, 0, chunk).expect("written");
        let file = std::fs::read(dir.path().join("db")).expect("read");
        assert!(file.windows(chunk.len()).any(|bytes| bytes == chunk));
    }

    /// Snapshots and compactions run on threads of a pool, which live on without calling sled again.
    #[test]
    fn a_thread_keeps_no_garbage_after_a_call() {
        let dir = tempfile::tempdir().expect("a directory");
        let database = Database::open(dir.path()).expect("opened");
        database.put_entry(0, b"entry").expect("written");
        let is_freed = |call: &mut dyn FnMut() -> io::Result<()>| {
            let garbage = Arc::new(());
            let left = Arc::downgrade(&garbage);
            sled::crossbeam_pin().defer(move || drop(garbage));
            call().expect("done");
            // Another thread frees only what this one has given up. Those of sled and of other tests may hold an epoch back.
            let collect = || {
                (0..1_000_000).any(|_| {
                    sled::crossbeam_pin().flush();
                    std::thread::yield_now();
                    left.strong_count() == 0
                })
            };
            std::thread::scope(|scope| scope.spawn(collect).join().expect("no panic"))
        };
        assert!(is_freed(&mut || database.put_chunk(1, 0, b"chunk")));
        assert!(is_freed(&mut || database.chunk(1, 0).map(drop)));
        assert!(is_freed(&mut || database.remove_other_snapshots(&BTreeSet::new())));
        assert!(is_freed(&mut || database.last_index_beyond(0, 0).map(drop)));
        let mut entries = database.entries_from(0).expect("read");
        assert!(entries.next().is_some());
        let mut entries = Some(entries);
        assert!(is_freed(&mut || entries.take().map(drop).ok_or_else(closed)));
        assert!(is_freed(&mut || database.sync()));
        assert!(is_freed(&mut || database.compact()));
    }

    #[test]
    fn torn_settings_are_written_again() {
        let dir = tempfile::tempdir().expect("a directory");
        let database = Database::open(dir.path()).expect("opened");
        database.put_meta("key", b"value").expect("written");
        database.sync().expect("synced");
        database.close();
        let path = dir.path().join(files::SETTINGS);
        let whole = std::fs::read(&path).expect("read");
        files::remove_torn_settings(&path).expect("checked");
        assert!(path.exists());
        let (settings, checksum) = whole.split_at(whole.len() - 4);
        for torn in [settings, &[&vec![0; settings.len()], checksum].concat(), &[]] {
            std::fs::write(&path, torn).expect("written");
            let database = Database::open(dir.path()).expect("opened again");
            assert_eq!(database.meta("key").expect("read").as_deref(), Some(&b"value"[..]));
            database.close();
            assert_eq!(std::fs::read(&path).expect("read"), whole);
        }
    }

    #[test]
    fn an_unfinished_page_table_is_no_damage() {
        let dir = tempfile::tempdir().expect("a directory");
        let database = Database::open(dir.path()).expect("opened");
        database.put_meta("key", b"value").expect("written");
        database.sync().expect("synced");
        database.close();
        std::fs::write(dir.path().join("snap.00000000FFFFFFFF.generating"), "").expect("written");
        let database = Database::open(dir.path()).expect("opened again");
        assert_eq!(database.meta("key").expect("read").as_deref(), Some(&b"value"[..]));
    }

    #[test]
    fn locked_directory_is_error() {
        let dir = tempfile::tempdir().expect("a directory");
        let _first = Database::open(dir.path()).expect("opened");
        assert!(Database::open(dir.path()).is_err());
    }
}
