//! Reconstructs a directory after a power cut, from its initial files and a journal of operations.
//!
//! Linux may write a dirty page back at any time, and writes all of them at a sync. So each page independently has its
//! content from some moment since the last sync. The same holds for a file's length, and for directory entries since
//! the directory's last sync. This is the weakest behaviour that POSIX allows; journaling file systems guarantee a
//! little more.

use std::collections::BTreeMap;

use crate::random::Random;

/// The unit of writeback.
const PAGE: usize = 4096;

/// Fixed part of a record: kind, length of the path, number, length of the data.
const HEAD: usize = 24;

/// The unsynced writes that survive a power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kept {
    /// No write.
    Nothing,
    /// A random subset, from this seed.
    Some(u64),
    /// Every write.
    Everything,
}

/// A journal record; see `enum kind` in preload.c.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation<'a> {
    Created,
    Written { offset: usize, data: &'a [u8] },
    Resized { length: usize },
    Synced { covered: usize },
    Renamed { to: &'a str },
    Removed,
}

/// Names and contents of files, by their paths.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

/// The files after a power cut. `before` has the synced files from the start of the journal.
pub(super) fn after_power_cut(before: Files, journal: &[u8], kept: Kept) -> Files {
    let operations = read(journal);
    let mut files: Vec<File<'_>> = Vec::new();
    let mut names = BTreeMap::new();
    for (name, content) in before {
        names.insert(name, files.len());
        files.push(File {
            before: content,
            ..File::default()
        });
    }
    let mut on_disk = names.clone();
    let covers = directory_syncs(&operations);
    for (number, (path, operation)) in operations.iter().enumerate() {
        match operation {
            Operation::Created => {
                names.insert((*path).to_owned(), files.len());
                files.push(File::default());
            }
            Operation::Renamed { to } => {
                if let Some(file) = names.remove(*path) {
                    names.insert((*to).to_owned(), file);
                }
            }
            Operation::Removed => drop(names.remove(*path)),
            Operation::Synced { covered } => {
                if let Some(file) = names.get(*path) {
                    files[*file].covered = *covered;
                }
            }
            Operation::Written { .. } | Operation::Resized { .. } => {
                if let Some(file) = names.get(*path) {
                    files[*file].operations.push((number, *operation));
                }
            }
        }
        let changed = match operation {
            Operation::Created | Operation::Removed => vec![*path],
            Operation::Renamed { to } => vec![*path, *to],
            Operation::Written { .. } | Operation::Resized { .. } | Operation::Synced { .. } => Vec::new(),
        };
        for name in changed {
            let folder = folder_of(name);
            let covered = covers.get(folder).copied().unwrap_or_default();
            if number < until(kept, covered, operations.len(), (folder, 0)) {
                match names.get(name) {
                    Some(file) => on_disk.insert(name.to_owned(), *file),
                    None => on_disk.remove(name),
                };
            }
        }
    }
    let content = |(name, file): (String, usize)| {
        let content = files[file].after_power_cut(kept, operations.len(), &name);
        (name, content)
    };
    on_disk.into_iter().map(content).collect()
}

/// An inode, which keeps its identity through renames.
#[derive(Debug, Default)]
struct File<'a> {
    before: Vec<u8>,
    operations: Vec<(usize, Operation<'a>)>,
    /// Operations below this index are synced.
    covered: usize,
}

impl File<'_> {
    fn after_power_cut(&self, kept: Kept, end: usize, name: &str) -> Vec<u8> {
        let mut content = self.before.clone();
        for (number, operation) in &self.operations {
            let is_kept = |what: (&str, usize)| *number < until(kept, self.covered, end, what);
            match operation {
                Operation::Written { offset, data } => {
                    let mut from = 0;
                    while from < data.len() {
                        let at = offset + from;
                        let length = (PAGE - at % PAGE).min(data.len() - from);
                        if is_kept((name, at / PAGE)) {
                            content.resize(content.len().max(at + length), 0);
                            content[at..at + length].copy_from_slice(&data[from..from + length]);
                        }
                        from += length;
                    }
                }
                Operation::Resized { length } if is_kept((name, usize::MAX)) => content.resize(*length, 0),
                Operation::Resized { .. }
                | Operation::Created
                | Operation::Synced { .. }
                | Operation::Renamed { .. }
                | Operation::Removed => {}
            }
        }
        content
    }
}

/// Picks how many operations survive for one page, length or directory: from `covered` to `end`.
fn until(kept: Kept, covered: usize, end: usize, (name, part): (&str, usize)) -> usize {
    match kept {
        Kept::Nothing => covered,
        Kept::Everything => end,
        Kept::Some(seed) => {
            let mut draw = Random::new(seed ^ u64::from(crc32fast::hash(name.as_bytes())));
            let mut draw = Random::new(draw.next() ^ part as u64);
            covered + draw.below(end - covered + 1)
        }
    }
}

/// The number of operations that each directory's last sync covers.
fn directory_syncs<'a>(operations: &[(&'a str, Operation<'a>)]) -> BTreeMap<&'a str, usize> {
    let synced = operations.iter().filter_map(|(path, operation)| match operation {
        Operation::Synced { covered } => Some((*path, *covered)),
        _ => None,
    });
    synced.collect()
}

fn folder_of(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(folder, _)| folder)
}

/// Parses a journal, ignoring a torn last record.
fn read(mut journal: &[u8]) -> Vec<(&str, Operation<'_>)> {
    let mut operations = Vec::new();
    while let Some((head, rest)) = journal.split_at_checked(HEAD) {
        let short = |at: usize| u32::from_ne_bytes(head[at..at + 4].try_into().expect("four bytes")) as usize;
        let long = |at: usize| {
            let value = u64::from_ne_bytes(head[at..at + 8].try_into().expect("eight bytes"));
            usize::try_from(value).expect("64 bits")
        };
        let (kind, number) = (short(0), long(8));
        let Some((path, rest)) = rest.split_at_checked(short(4)) else {
            break;
        };
        let Some((data, rest)) = rest.split_at_checked(long(16)) else {
            break;
        };
        let text = |bytes| std::str::from_utf8(bytes).expect("a path is text");
        let operation = match kind {
            1 => Operation::Created,
            2 => Operation::Written { offset: number, data },
            3 => Operation::Resized { length: number },
            4 => Operation::Synced { covered: number },
            5 => Operation::Renamed { to: text(data) },
            6 => Operation::Removed,
            _ => panic!("the journal has a record of kind {kind}"),
        };
        operations.push((text(path), operation));
        journal = rest;
    }
    operations
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes records of kind, path, number and data.
    fn journal(records: &[(u32, &str, u64, &[u8])]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (kind, path, number, data) in records {
            bytes.extend(kind.to_ne_bytes());
            bytes.extend(u32::try_from(path.len()).expect("short").to_ne_bytes());
            bytes.extend(number.to_ne_bytes());
            bytes.extend((data.len() as u64).to_ne_bytes());
            bytes.extend(path.as_bytes());
            bytes.extend(*data);
        }
        bytes
    }

    fn before() -> Files {
        [("/d/a".to_owned(), b"old".to_vec())].into()
    }

    #[test]
    fn only_synced_writes_are_durable() {
        let written = (2, "/d/a", 0, &b"new"[..]);
        let later = (2, "/d/a", 3, &b"er"[..]);
        let synced = |covered| (4, "/d/a", covered, &b""[..]);
        let left = |records: &[_], kept| after_power_cut(before(), &journal(records), kept)["/d/a"].clone();
        assert_eq!(left(&[written], Kept::Nothing), b"old");
        assert_eq!(left(&[written], Kept::Everything), b"new");
        assert_eq!(left(&[written, synced(1), later], Kept::Nothing), b"new");
        assert_eq!(
            left(&[written, later, synced(1)], Kept::Nothing),
            b"new",
            "written during the sync"
        );
        assert_eq!(left(&[written, later, synced(1)], Kept::Everything), b"newer");
        let mut torn = journal(&[written, synced(1)]);
        torn.pop();
        assert_eq!(after_power_cut(before(), &torn, Kept::Nothing)["/d/a"], b"old");
    }

    #[test]
    fn rename_needs_a_directory_sync() {
        let moved = [
            (1, "/d/b", 0, &b""[..]),
            (2, "/d/b", 0, &b"new"[..]),
            (4, "/d/b", 2, &b""[..]),
            (5, "/d/b", 0, &b"/d/a"[..]),
        ];
        assert_eq!(after_power_cut(before(), &journal(&moved), Kept::Nothing), before());
        let synced = [&moved[..], &[(4, "/d", 4, &b""[..])]].concat();
        let after: Files = [("/d/a".to_owned(), b"new".to_vec())].into();
        assert_eq!(after_power_cut(before(), &journal(&synced), Kept::Nothing), after);
        assert_eq!(after_power_cut(before(), &journal(&moved), Kept::Everything), after);
    }

    #[test]
    fn pages_persist_independently() {
        let data = vec![7; 2 * PAGE];
        let records = journal(&[(2, "/d/a", 0, &data)]);
        let outcomes = (0..100).map(|seed| {
            let content = &after_power_cut(before(), &records, Kept::Some(seed))["/d/a"];
            (content[0] == 7, content.get(PAGE) == Some(&7))
        });
        let outcomes: std::collections::BTreeSet<(bool, bool)> = outcomes.collect();
        assert_eq!(outcomes.len(), 4);
    }
}
