//! Backups: a point-in-time copy of the replicated state in one file.
//!
//! ```text
//! guideway-backup 4\n
//! {"cluster":"...","index":1234,...}\n
//! for each record of the state: length (32 bits) | CRC-32 of it | record
//! 0 (32 bits) | CRC-32 of everything before
//! ```
//! Numbers are big-endian. Records are those of a snapshot: Secrets are encrypted in them, and no key is in the file.

pub(crate) mod migration;
pub(crate) mod offline;
pub(crate) mod recover;
pub(crate) mod restore;

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use guideway_plan::NodeId;
use guideway_resources::{Kind, Object, level};
use guideway_state::State;
use guideway_state::state::{Applied, SnapshotDecodeError};
use serde::{Deserialize, Serialize};

/// Prefix of every backup, followed by the format version.
const MAGIC: &str = "guideway-backup ";
/// The version at the newest level. The layout is the same; the number stops older binaries.
const VERSION: u32 = level::release(level::CURRENT).backup;
/// Maximum length of the version line and of the header line.
const MAX_LINE_BYTES: usize = 64 << 10;
const MAX_FILE_GIB: u64 = 8;

/// Backup metadata, readable without decoding the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupHeader {
    /// The cluster ID.
    pub cluster: String,
    /// Log index of the state.
    pub index: u64,
    /// `resourceVersion` of its last change.
    pub revision: u64,
    /// The state's timestamp, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Cluster level in force.
    pub level: u32,
    /// Number of stored objects.
    pub objects: usize,
    /// Number of encrypted Secrets.
    pub secrets: usize,
    /// ID of the key that encrypts the backup's Secrets.
    pub sealing_key: Option<String>,
    /// ID and name of each member.
    pub nodes: Vec<(u64, String)>,
}

/// A decoded backup whose checksums have been verified.
#[derive(Clone, Debug)]
pub struct Backup {
    /// The backup's metadata.
    pub header: BackupHeader,
    /// The state.
    pub state: State,
}

/// Why a backup could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file cannot be read.
    #[error("failed to read {path:?}: {source}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The file is not a backup.
    #[error("{path:?} is not a Guideway backup; create one with `guideway backup`")]
    Foreign {
        /// The file.
        path: PathBuf,
    },
    /// Made by a newer release.
    #[error(
        "{path:?} is a backup of format version {found}, this binary reads up to version {VERSION}: run the binary that created it, or a newer one"
    )]
    Newer {
        /// The file.
        path: PathBuf,
        /// Its version.
        found: u32,
    },
    /// The file is corrupt or truncated.
    #[error("{path:?} is corrupt: {problem}; use another copy")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Details of the corruption.
        problem: String,
    },
    /// The checksums match, but the state cannot be decoded.
    #[error("failed to decode the state in {path:?}: {source}")]
    State {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: SnapshotDecodeError,
    },
}

impl BackupHeader {
    fn of(applied: &Applied) -> BackupHeader {
        let state = &applied.state;
        BackupHeader {
            cluster: state.cluster().map(|uid| uid.0.clone()).unwrap_or_default(),
            index: applied.index,
            revision: state.revision(),
            time_ms: state.time().0,
            level: state.level(),
            objects: state.object_count(),
            secrets: sealed_secrets(state),
            sealing_key: state.sealing_key().map(str::to_owned),
            nodes: state
                .nodes()
                .map(|(id, record)| (id.0, record.facts.name.clone()))
                .collect(),
        }
    }
}

/// Counts the encrypted Secrets.
fn sealed_secrets(state: &State) -> usize {
    let secrets = state.list(Kind::Secret, None, None);
    let sealed = secrets.filter(|object| matches!(object, Object::Secret(secret) if secret.sealed.is_some()));
    sealed.count()
}

/// Encodes a backup of the state lazily, chunk by chunk.
pub fn backup(applied: &Applied) -> impl Iterator<Item = Vec<u8>> + Send + use<> {
    // Cannot fail: the header has no map with non-string keys.
    let header = serde_json::to_string(&BackupHeader::of(applied)).unwrap_or_default();
    let version = level::release(applied.state.level()).backup;
    let head = format!("{MAGIC}{version}\n{header}\n").into_bytes();
    let records = applied.state.snapshot_records().map(|record| {
        let length = u32::try_from(record.len()).unwrap_or(u32::MAX).to_be_bytes();
        [&length, &crc32fast::hash(&record).to_be_bytes(), record.as_slice()].concat()
    });
    let mut pieces = std::iter::once(head).chain(records);
    let mut checksum = Some(crc32fast::Hasher::new());
    std::iter::from_fn(move || {
        let piece = pieces.next();
        if let (Some(piece), Some(hasher)) = (&piece, &mut checksum) {
            hasher.update(piece);
        }
        piece.or_else(|| {
            let mut hasher = checksum.take()?;
            let end = 0_u32.to_be_bytes();
            hasher.update(&end);
            Some([end, hasher.finalize().to_be_bytes()].concat())
        })
    })
}

impl Backup {
    /// A warning for each service of an old release that a restore cannot store as an ExposedService.
    pub fn plain_services(&self) -> Vec<String> {
        migration::Migration::of(&self.state).plain_services
    }

    /// Reads a backup, holding both the file and the decoded state in memory. Blocks on the disk.
    ///
    /// # Errors
    /// The file is not a backup, is corrupt, or is from a newer release.
    pub fn read(path: &Path) -> Result<Backup, BackupError> {
        let bytes = read_bounded(path).map_err(|source| BackupError::Io {
            path: path.to_owned(),
            source,
        })?;
        decode(path, &bytes)
    }

    /// Reads and verifies a backup in memory; `path` names it in errors.
    ///
    /// # Errors
    /// It is damaged, or of an unknown version.
    pub fn decode(path: &Path, bytes: &[u8]) -> Result<Backup, BackupError> {
        decode(path, bytes)
    }

    /// The members at the time of the backup.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.state.nodes().map(|(id, record)| (id, record.facts.name.as_str()))
    }
}

/// The content of a backup, or only the beginning of any other file.
fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let mut bytes = Vec::new();
    (&file).take(MAGIC.len() as u64).read_to_end(&mut bytes)?;
    if bytes != MAGIC.as_bytes() {
        return Ok(bytes);
    }
    let limit = MAX_FILE_GIB << 30;
    if file.metadata()?.len() >= limit || file.take(limit).read_to_end(&mut bytes)? as u64 == limit {
        return Err(io::Error::other(format!("it is larger than {MAX_FILE_GIB} GiB")));
    }
    Ok(bytes)
}

fn decode(path: &Path, bytes: &[u8]) -> Result<Backup, BackupError> {
    let path = || path.to_owned();
    let damaged = |problem: String| BackupError::Damaged { path: path(), problem };
    let (first, rest) = line(bytes).ok_or_else(|| BackupError::Foreign { path: path() })?;
    let version = first
        .strip_prefix(MAGIC)
        .ok_or_else(|| BackupError::Foreign { path: path() })?;
    let found: u32 = version
        .parse()
        .map_err(|_| damaged(format!("invalid version {version:?}")))?;
    if !(level::release(level::OLDEST).backup..=VERSION).contains(&found) {
        return Err(BackupError::Newer { path: path(), found });
    }
    let (header, mut rest) = line(rest).ok_or_else(|| damaged("truncated header".to_owned()))?;
    let header: BackupHeader =
        serde_json::from_str(header).map_err(|error| damaged(format!("invalid header: {error}")))?;
    let mut records = Vec::new();
    loop {
        let cut = || damaged(format!("truncated in record {}", records.len()));
        let (length, after) = number(rest).ok_or_else(cut)?;
        let (checksum, after) = number(after).ok_or_else(cut)?;
        if length == 0 {
            let covered = bytes.len() - after.len() - size_of::<u32>();
            if !after.is_empty() {
                return Err(damaged(format!("{} trailing bytes", after.len())));
            }
            if crc32fast::hash(&bytes[..covered]) != checksum {
                return Err(damaged("checksum mismatch".to_owned()));
            }
            break;
        }
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        let (record, after) = after.split_at_checked(length).ok_or_else(cut)?;
        if crc32fast::hash(record) != checksum {
            return Err(damaged(format!("checksum mismatch in record {}", records.len())));
        }
        records.push(record);
        rest = after;
    }
    let state = State::from_snapshot_records(records).map_err(|source| BackupError::State { path: path(), source })?;
    if state.cluster().is_none_or(|cluster| cluster.0 != header.cluster) {
        return Err(damaged(
            "the header and the state belong to different clusters".to_owned(),
        ));
    }
    Ok(Backup { header, state })
}

fn line(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let end = bytes.iter().take(MAX_LINE_BYTES).position(|byte| *byte == b'\n')?;
    let (line, rest) = bytes.split_at(end);
    Some((std::str::from_utf8(line).ok()?, &rest[1..]))
}

fn number(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (number, rest) = bytes.split_first_chunk()?;
    Some((u32::from_be_bytes(*number), rest))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use guideway_plan::node::NodeInfo;
    use guideway_resources::meta::{Uid, UnixMillis};
    use guideway_state::{Command, Proposal};

    use super::*;

    fn applied() -> Applied {
        let mut state = State::default();
        let node = NodeInfo {
            name: "one".to_owned(),
            peer_address: "192.0.2.1:7444".to_owned(),
            api_url: String::new(),
            metrics_url: String::new(),
            data_address: None,
            version: "0.1.0".to_owned(),
            level: level::CURRENT,
            witness: false,
        };
        state.apply(Proposal {
            time: UnixMillis(7),
            command: Command::InitCluster {
                cluster: Uid("c".to_owned()),
                hash_seed: [9; 16],
                uids: [Uid("a".to_owned()), Uid("b".to_owned())],
                node,
            },
        });
        Applied {
            index: 12,
            state: Arc::new(state),
        }
    }

    fn read(bytes: &[u8]) -> Result<Backup, BackupError> {
        decode(Path::new("f"), bytes)
    }

    #[test]
    fn backup_round_trips() {
        let applied = applied();
        let bytes: Vec<u8> = backup(&applied).flatten().collect();
        let found = read(&bytes).expect("valid");
        assert_eq!(found.header, BackupHeader::of(&applied));
        assert_eq!((found.header.index, found.header.nodes.len()), (12, 1));
        let records = |state: &State| state.snapshot_records().collect::<Vec<_>>();
        assert_eq!(records(&found.state), records(&applied.state));
        assert_eq!(found.members().collect::<Vec<_>>(), [(NodeId(1), "one")]);
    }

    #[test]
    fn any_corruption_or_truncation_is_detected() {
        let bytes: Vec<u8> = backup(&applied()).flatten().collect();
        for offset in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[offset] ^= 1;
            assert!(read(&changed).is_err(), "byte {offset} of {}", bytes.len());
            assert!(read(&bytes[..offset]).is_err(), "{offset} bytes");
        }
        let error = read(&[&bytes, b"x".as_slice()].concat())
            .expect_err("trailing byte")
            .to_string();
        assert_eq!(error, "\"f\" is corrupt: 1 trailing bytes; use another copy");
    }

    #[test]
    fn foreign_and_newer_files_are_rejected() {
        assert!(matches!(read(b""), Err(BackupError::Foreign { .. })));
        assert!(matches!(read(b"apiVersion: v1\n"), Err(BackupError::Foreign { .. })));
        let error = read(b"guideway-backup 9\nwhatever").expect_err("newer").to_string();
        assert!(
            error.contains("version 9, this binary reads up to version 8"),
            "{error}"
        );
    }
}
