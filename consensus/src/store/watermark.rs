//! The durable watermark: what this store has acknowledged, kept outside the database.
//!
//! A database that finds corruption may silently roll back to an earlier state. Raft is unsafe if that loses an
//! acknowledged entry or vote, so the store records them in a separate file, and refuses to start if the database is
//! behind it.
//!
//! The file has two slots that are written alternately, so that one survives a torn write. A slot is written after the
//! database sync and before the acknowledgement, which covers any process crash. It is synced with each vote, at a
//! clean stop, and otherwise at most once a second. A power cut can therefore lose the watermark's last second, for
//! which only the database's own sync protects the data. The watermark is lowered and synced before the log is
//! truncated.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::runtime::raft_types::{LeaderId, LogId, Vote};

/// How long the watermark may stay unsynced.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

const MAGIC: &[u8; 8] = b"gw-mark1";
/// One sector, so that most disks write a slot atomically.
const SLOT: usize = 512;
const USED: usize = 8 + 8 + 1 + 24 + 1 + 17 + 4;

/// The last acknowledged entry and vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Watermark {
    /// The last entry that is in the log, or was and is purged.
    pub(crate) last: Option<LogId>,
    pub(crate) vote: Option<Vote>,
}

#[derive(Debug)]
pub(crate) struct WatermarkFile {
    file: File,
    sequence: u64,
    watermark: Watermark,
    unsynced_since: Option<Instant>,
}

impl WatermarkFile {
    /// Atomically creates the file with an empty watermark, so that an interrupted first start can be repeated.
    pub(crate) fn create(path: &Path) -> io::Result<WatermarkFile> {
        let unfinished = path.with_extension("new");
        let mut options = OpenOptions::new();
        let file = options
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(&unfinished)?;
        file.set_len(2 * SLOT as u64)?;
        let mut watermark_file = WatermarkFile {
            file,
            sequence: 0,
            watermark: Watermark::default(),
            unsynced_since: None,
        };
        watermark_file.write(Watermark::default())?;
        watermark_file.sync()?;
        std::fs::rename(&unfinished, path)?;
        if let Some(dir) = path.parent() {
            File::open(dir)?.sync_all()?;
        }
        Ok(watermark_file)
    }

    /// Opens the file and reads the newest valid slot.
    pub(crate) fn open(path: &Path) -> io::Result<WatermarkFile> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let newest = [0, 1]
            .into_iter()
            .filter_map(|slot| {
                let mut bytes = [0; SLOT];
                file.read_exact_at(&mut bytes, slot * SLOT as u64).ok()?;
                decode(&bytes)
            })
            .max_by_key(|(sequence, _)| *sequence);
        let Some((sequence, watermark)) = newest else {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "both slots of the watermark file are corrupt, so the last acknowledged write is unknown",
            ));
        };
        Ok(WatermarkFile {
            file,
            sequence,
            watermark,
            unsynced_since: None,
        })
    }

    pub(crate) fn watermark(&self) -> Watermark {
        self.watermark
    }

    /// Writes the watermark, and syncs it if [`SYNC_INTERVAL`] has passed.
    pub(crate) fn advance(&mut self, watermark: Watermark) -> io::Result<()> {
        if watermark == self.watermark {
            return Ok(());
        }
        self.write(watermark)?;
        if self.unsynced_since.is_some_and(|since| since.elapsed() > SYNC_INTERVAL) {
            self.sync()?;
        }
        Ok(())
    }

    /// Writes and syncs the watermark: for a vote, and before a truncation.
    pub(crate) fn set(&mut self, watermark: Watermark) -> io::Result<()> {
        self.write(watermark)?;
        self.sync()
    }

    pub(crate) fn sync(&mut self) -> io::Result<()> {
        self.file.sync_data()?;
        self.unsynced_since = None;
        Ok(())
    }

    fn write(&mut self, watermark: Watermark) -> io::Result<()> {
        self.sequence += 1;
        let slot = self.sequence % 2;
        self.file
            .write_all_at(&encode(self.sequence, watermark), slot * SLOT as u64)?;
        self.watermark = watermark;
        self.unsynced_since.get_or_insert_with(Instant::now);
        Ok(())
    }
}

fn encode(sequence: u64, watermark: Watermark) -> [u8; SLOT] {
    let mut bytes = Vec::with_capacity(SLOT);
    bytes.extend_from_slice(MAGIC);
    bytes.extend_from_slice(&sequence.to_be_bytes());
    bytes.push(u8::from(watermark.last.is_some()));
    let last = watermark
        .last
        .map_or([0; 3], |last| [last.leader_id.term, last.leader_id.node_id, last.index]);
    for number in last {
        bytes.extend_from_slice(&number.to_be_bytes());
    }
    bytes.push(match watermark.vote {
        None => 0,
        Some(Vote { committed: false, .. }) => 1,
        Some(Vote { committed: true, .. }) => 2,
    });
    let leader = watermark
        .vote
        .map_or([0; 2], |vote| [vote.leader_id.term, vote.leader_id.node_id]);
    for number in leader {
        bytes.extend_from_slice(&number.to_be_bytes());
    }
    bytes.push(0);
    let checksum = crc32fast::hash(&bytes);
    bytes.extend_from_slice(&checksum.to_be_bytes());
    let mut slot = [0; SLOT];
    slot[..USED].copy_from_slice(&bytes);
    slot
}

fn decode(slot: &[u8; SLOT]) -> Option<(u64, Watermark)> {
    let number = |at: usize| slot[at..at + 8].try_into().map(u64::from_be_bytes).ok();
    let checksum = slot[USED - 4..USED].try_into().map(u32::from_be_bytes).ok()?;
    if &slot[..8] != MAGIC || checksum != crc32fast::hash(&slot[..USED - 4]) {
        return None;
    }
    let leader = |at: usize| {
        Some(LeaderId {
            term: number(at)?,
            node_id: number(at + 8)?,
        })
    };
    let last = LogId {
        leader_id: leader(17)?,
        index: number(33)?,
    };
    let vote = Vote {
        leader_id: leader(42)?,
        committed: slot[41] == 2,
    };
    Some((
        number(8)?,
        Watermark {
            last: (slot[16] == 1).then_some(last),
            vote: (slot[41] != 0).then_some(vote),
        },
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watermark(index: u64) -> Watermark {
        let leader_id = LeaderId { term: 3, node_id: 2 };
        Watermark {
            last: Some(LogId { leader_id, index }),
            vote: Some(Vote {
                leader_id,
                committed: true,
            }),
        }
    }

    #[test]
    fn latest_watermark_is_read_back() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("mark");
        let mut watermark_file = WatermarkFile::create(&path).expect("created");
        assert_eq!(watermark_file.watermark(), Watermark::default());
        for index in 1..=5 {
            watermark_file.advance(watermark(index)).expect("written");
        }
        assert_eq!(WatermarkFile::open(&path).expect("opened").watermark(), watermark(5));
    }

    #[test]
    fn torn_slot_falls_back_to_previous() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("mark");
        let mut watermark_file = WatermarkFile::create(&path).expect("created");
        watermark_file.advance(watermark(1)).expect("written");
        watermark_file.advance(watermark(2)).expect("written");
        let newest = (watermark_file.sequence % 2) * SLOT as u64;
        watermark_file
            .file
            .write_all_at(&[0xff; 20], newest + 10)
            .expect("damaged");
        assert_eq!(WatermarkFile::open(&path).expect("opened").watermark(), watermark(1));
        watermark_file
            .file
            .write_all_at(&[0xff; 20], SLOT as u64 - newest + 10)
            .expect("damaged");
        assert!(WatermarkFile::open(&path).is_err());
    }
}
