//! The startup check that a store still contains everything it has acknowledged.

use std::io;
use std::path::Path;

use openraft::LogIdOptionExt;

use super::database::Database;
use super::snapshot::{self, Manifest};
use super::watermark::Watermark;
use super::{OpenError, meta, record};
use crate::runtime::raft_types::{LogId, Vote};

/// The contents of a store that has passed the check.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    /// The last entry, or the last that was purged.
    pub(crate) last: Option<LogId>,
    /// Bytes of the entries.
    pub(crate) bytes: u64,
    pub(crate) manifest: Option<Manifest>,
}

/// Classifies a database error as corruption or as an I/O failure.
pub(crate) fn damaged(path: &Path, acknowledged: Watermark, source: io::Error) -> OpenError {
    if is_damage(&source) {
        return OpenError::Corrupted {
            path: path.join("db"),
            index: acknowledged.last.index().unwrap_or_default(),
            problem: source.to_string(),
        };
    }
    let path = path.to_owned();
    OpenError::Io { path, source }
}

/// These are sled's errors for what it cannot read or does not expect in its files. The rest comes from the operating system, and
/// says nothing about the data.
fn is_damage(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidInput
    )
}

/// Checks the store against its watermark, and truncates a torn tail that was never acknowledged.
pub(crate) fn check(database: &Database, acknowledged: Watermark) -> Result<Contents, OpenError> {
    let damaged = |source| damaged(database.path(), acknowledged, source);
    let mut found = Contents {
        vote: meta::get(database, meta::VOTE).map_err(damaged)?,
        committed: meta::get(database, meta::COMMITTED).map_err(damaged)?,
        purged: meta::get(database, meta::PURGED).map_err(damaged)?,
        manifest: meta::get(database, meta::MANIFEST).map_err(damaged)?,
        ..Contents::default()
    };
    check_vote(database, acknowledged, found.vote)?;
    check_log(database, acknowledged, &mut found)?;
    check_snapshot(database, &found)?;
    // The commit index is not synced separately, and may point into a truncated tail.
    found.committed = found.committed.min(found.last);
    Ok(found)
}

fn check_vote(database: &Database, acknowledged: Watermark, vote: Option<Vote>) -> Result<(), OpenError> {
    if vote >= acknowledged.vote {
        return Ok(());
    }
    let text = |vote: Option<Vote>| vote.map_or_else(|| "no vote".to_owned(), |vote| vote.to_string());
    Err(corrupted(
        database,
        acknowledged.last.index().unwrap_or_default(),
        format!(
            "vote {} was acknowledged, but the store has {}",
            text(acknowledged.vote),
            text(vote)
        ),
    ))
}

fn check_log(database: &Database, acknowledged: Watermark, found: &mut Contents) -> Result<(), OpenError> {
    found.last = found.purged;
    // The first entry of a log, which makes node 1 its voter, is number 0.
    let mut next = found.purged.index().map_or(0, |purged| purged + 1);
    let mut problem = None;
    for entry in database
        .entries_from(next)
        .map_err(|error| damaged(database.path(), acknowledged, error))?
    {
        let entry = match entry {
            Err(error) if !is_damage(&error) => return Err(damaged(database.path(), acknowledged, error)),
            entry => entry.map_err(|error| error.to_string()),
        };
        match entry.and_then(|(index, bytes)| read(next, index, bytes)) {
            Ok((log_id, bytes)) => {
                found.last = Some(log_id);
                found.bytes += bytes;
                next += 1;
            }
            Err(text) => {
                problem = Some(text);
                break;
            }
        }
    }
    if let Some(last) = acknowledged.last
        && found.last < Some(last)
    {
        let text = problem.unwrap_or_else(|| format!("the log is truncated: {last} was acknowledged"));
        return Err(corrupted(database, next, text));
    }
    let Some(problem) = problem else {
        return Ok(());
    };
    tracing::warn!(
        index = next,
        problem,
        "truncating a torn, unacknowledged write at the end of the Raft log"
    );
    let cut = || -> io::Result<()> {
        while let Some((index, _)) = database.entries_from(next)?.next().transpose()? {
            database.remove_entry(index)?;
        }
        database.sync()
    };
    cut().map_err(|error| damaged(database.path(), acknowledged, error))
}

fn read(wanted: u64, index: u64, mut bytes: bytes::Bytes) -> Result<(LogId, u64), String> {
    let length = bytes.len() as u64;
    if index != wanted {
        return Err(format!("entry {wanted} is missing, the next one is {index}"));
    }
    let entry = record::decode(&mut bytes).map_err(|error| format!("entry {index}: {error}"))?;
    if entry.log_id.index != index || !bytes.is_empty() {
        return Err(format!(
            "entry {index}: the record belongs to entry {}",
            entry.log_id.index
        ));
    }
    Ok((entry.log_id, length))
}

fn check_snapshot(database: &Database, found: &Contents) -> Result<(), OpenError> {
    let covered = found.manifest.as_ref().and_then(|manifest| manifest.meta.last_log_id);
    if covered < found.purged {
        let purged = found.purged.index().unwrap_or_default();
        let problem = format!("entries up to {purged} are purged, but no snapshot covers them");
        return Err(corrupted(
            database,
            covered.index().map_or(0, |index| index + 1),
            problem,
        ));
    }
    let Some(manifest) = &found.manifest else {
        return Ok(());
    };
    let index = covered.index().unwrap_or_default();
    for number in 0..manifest.chunks {
        let chunk = database.chunk(manifest.id, number);
        let whole = chunk.and_then(|chunk| match chunk {
            Some(chunk) => snapshot::check_chunk(&chunk, number),
            None => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("chunk {number} of the snapshot is missing"),
            )),
        });
        whole.map_err(|source| match is_damage(&source) {
            true => corrupted(database, index, format!("snapshot up to {index}: {source}")),
            false => OpenError::Io {
                path: database.path().to_owned(),
                source,
            },
        })?;
    }
    Ok(())
}

fn corrupted(database: &Database, index: u64, problem: String) -> OpenError {
    OpenError::Corrupted {
        path: database.path().join("db"),
        index,
        problem,
    }
}
