//! Encodes and decodes the state as snapshot records.
//!
//! The record order is: header, nodes, binds, join tokens, resolved names and their votes, objects in key order,
//! last good versions, objects with automatic address assignment, held-back listeners, generations, pools, pins, health statuses,
//! revisions, unconfirmed changes. Each record is a continuation byte followed by JSON, which is split so that no record exceeds
//! `RECORD_BYTES`.

mod health;
mod names;
mod phases;
mod shift;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;

use guideway_plan::member::NodeRecord;
use guideway_plan::node::{BindResult, NodeId, SocketKey};
use guideway_resources::certificate::Content;
use guideway_resources::level;
use guideway_resources::meta::{Uid, UnixMillis};
use guideway_resources::object::{Object, ObjectKey};
use guideway_status::index::HeldBack;
use serde::{Deserialize, Serialize};

pub(super) use self::shift::Shift;
use super::changes::ChangeRing;
use super::{Cluster, JoinTokenRecord, OrphanedLeases, State};
use crate::history::{PendingRevision, RemovedFrontend, Revision};

/// Version of the records; raised when they change in a way that older code cannot read.
const VERSION: u32 = level::release(level::CURRENT).snapshot;
const OLDEST_VERSION: u32 = level::release(level::OLDEST).snapshot;
/// Maximum record size; longer JSON continues in the next record.
const RECORD_BYTES: usize = 256 * 1024;
/// Maximum size of a reassembled record: far above any object that the API admits.
const JOINED_BYTES: usize = 64 * 1024 * 1024;
/// Binds and names are grouped, so that a record is worth its overhead and stays small.
const GROUPED: usize = 128;

const WHOLE: u8 = b'=';
const CONTINUED: u8 = b'+';

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
enum Record {
    Header(Header),
    Node {
        id: NodeId,
        record: NodeRecord,
    },
    Binds {
        node: NodeId,
        binds: Vec<(SocketKey, BindResult)>,
    },
    JoinToken {
        id: String,
        record: JoinTokenRecord,
    },
    Resolved(Vec<(String, Vec<IpAddr>)>),
    Name(names::NameEntry),
    Object(Object),
    LastGood(Content, Object),
    Phases(phases::PhasesRecord),
    Pool(phases::PoolRecordV2),
    Holds(phases::HoldsRecord),
    Verdict(health::VerdictRecord),
    AutoAssigned(Vec<ObjectKey>),
    HeldBack(HeldBack),
    Revision(Arc<Revision>),
    PendingRevision(PendingRevision),
    RemovedFrontend(RemovedFrontend),
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    version: u32,
    time: UnixMillis,
    revision: u64,
    level: u32,
    cluster: Option<Uid>,
    seed: Option<[u8; 16]>,
    next_node: u64,
    /// This and the following counts detect a truncated snapshot.
    nodes: usize,
    #[serde(default, skip_serializing_if = "is_none")]
    join_tokens: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sealing_key: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster_keys: Option<Box<crate::cluster_keys::ClusterKeys>>,
    resolved: usize,
    #[serde(default, skip_serializing_if = "is_none")]
    names: usize,
    objects: usize,
    #[serde(default, skip_serializing_if = "is_none")]
    last_good: usize,
    #[serde(default, skip_serializing_if = "is_none")]
    auto_assigned: usize,
    #[serde(default, skip_serializing_if = "is_none")]
    held_back: usize,
    #[serde(default, skip_serializing_if = "is_none")]
    revisions: usize,
    #[serde(default, skip_serializing_if = "is_none")]
    unconfirmed: usize,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    orphaned_leases: BTreeMap<String, OrphanedLeases>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    released_hook_epoch: Option<NonZeroU32>,
    phases: phases::Counts,
    health: health::HealthHeader,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "the signature that serde asks for")]
fn is_none(count: &usize) -> bool {
    *count == 0
}

/// A snapshot that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("snapshot record {record}: {problem}")]
pub struct SnapshotDecodeError {
    /// Number of the record, from 0.
    pub record: usize,
    /// A description of the error.
    pub problem: String,
}

impl State {
    /// The state as records for a snapshot: each is at most 256 KiB and one byte, in a fixed order, versioned and
    /// self-contained. The ring of changes is not in it. Encodes lazily from a shared copy of the state.
    pub fn snapshot_records(&self) -> impl Iterator<Item = Vec<u8>> + Send + use<> {
        self.records().flat_map(|record| encode(&record))
    }

    fn records(&self) -> impl Iterator<Item = Record> + Send + use<> {
        let revisions: Vec<Arc<Revision>> = self.history.revisions().cloned().collect();
        let header = Header {
            version: level::release(self.level).snapshot,
            time: self.time,
            revision: self.revision,
            level: self.level,
            cluster: self.cluster.as_ref().map(|cluster| cluster.uid.clone()),
            seed: self.cluster.as_ref().map(|cluster| cluster.seed),
            next_node: self.next_node,
            nodes: self.nodes.len(),
            join_tokens: self.join_tokens.len(),
            sealing_key: self.sealing_key.clone(),
            cluster_keys: self.cluster_keys.clone().map(Box::new),
            resolved: self.names.resolved().len(),
            names: self.names.records().len(),
            objects: self.objects.len(),
            last_good: self.last_good.len(),
            auto_assigned: self.auto_assigned.len(),
            held_back: self.held_back.len(),
            revisions: revisions.len(),
            unconfirmed: unconfirmed_records(self).len(),
            orphaned_leases: self.orphaned_leases.clone().into_iter().collect(),
            released_hook_epoch: NonZeroU32::new(self.released_hook_epoch),
            phases: phases::counts(self),
            health: health::header(self),
        };
        let nodes = self
            .nodes
            .clone()
            .into_iter()
            .flat_map(|(id, record)| node_records(id, record));
        let tokens = self.join_tokens.clone().into_iter();
        let tokens = tokens.map(|(id, record)| Record::JoinToken { id, record });
        let resolved = self.names.resolved().clone();
        let names: Vec<(String, Vec<IpAddr>)> = resolved
            .into_iter()
            .map(|(name, addresses)| (name, addresses.to_vec()))
            .collect();
        let names: Vec<Record> = names
            .chunks(GROUPED)
            .map(|group| Record::Resolved(group.to_vec()))
            .collect();
        let objects = self
            .objects
            .clone()
            .into_iter()
            .map(|(_, object)| Record::Object(object));
        let auto_assigned: Vec<ObjectKey> = self.auto_assigned.iter().cloned().collect();
        let auto_assigned = auto_assigned.chunks(GROUPED).map(<[ObjectKey]>::to_vec);
        let auto_assigned: Vec<Record> = auto_assigned.map(Record::AutoAssigned).collect();
        std::iter::once(Record::Header(header))
            .chain(nodes)
            .chain(tokens)
            .chain(names)
            .chain(names::records(self))
            .chain(objects)
            .chain(last_good_records(self))
            .chain(auto_assigned)
            .chain(self.held_back.clone().into_iter().map(Record::HeldBack))
            .chain(phases::records(self))
            .chain(health::records(self))
            .chain(revisions.into_iter().map(Record::Revision))
            .chain(unconfirmed_records(self))
    }

    /// The state that `snapshot_records` wrote.
    ///
    /// # Errors
    /// A record is missing, damaged, out of order or of a version this code does not know.
    pub fn from_snapshot_records<'a>(
        records: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<State, SnapshotDecodeError> {
        let mut reader = Reader::default();
        let mut read = 0;
        for (record, bytes) in records.into_iter().enumerate() {
            read = record + 1;
            reader
                .take(bytes)
                .map_err(|problem| SnapshotDecodeError { record, problem })?;
        }
        reader
            .finish()
            .map_err(|problem| SnapshotDecodeError { record: read, problem })
    }
}

fn unconfirmed_records(state: &State) -> Vec<Record> {
    let unconfirmed = state.history.unconfirmed();
    let pending = unconfirmed.pending().cloned().map(Record::PendingRevision);
    let removed = unconfirmed.removed.iter().cloned().map(Record::RemovedFrontend);
    pending.chain(removed).collect()
}

fn last_good_records(state: &State) -> impl Iterator<Item = Record> + use<> {
    let versions = state.last_good.clone().into_iter();
    versions.map(|((_, content), object)| Record::LastGood(content, object))
}

fn node_records(id: NodeId, mut record: NodeRecord) -> Vec<Record> {
    let binds: Vec<_> = std::mem::take(&mut record.binds).into_iter().collect();
    let mut records = vec![Record::Node { id, record }];
    records.extend(binds.chunks(GROUPED).map(|group| Record::Binds {
        node: id,
        binds: group.to_vec(),
    }));
    records
}

fn encode(record: &Record) -> Vec<Vec<u8>> {
    // Cannot fail: all map keys are valid in JSON. The reader would reject an empty record.
    let json = serde_json::to_vec(record).unwrap_or_default();
    let pieces = json.chunks(RECORD_BYTES);
    let last = pieces.len().saturating_sub(1);
    pieces
        .enumerate()
        .map(|(number, piece)| {
            let mut bytes = Vec::with_capacity(piece.len() + 1);
            bytes.push(if number == last { WHOLE } else { CONTINUED });
            bytes.extend_from_slice(piece);
            bytes
        })
        .collect()
}

/// Reassembles records into a state.
#[derive(Default)]
struct Reader {
    pending: Vec<u8>,
    header: Option<Header>,
    state: State,
    phases: phases::PhasesReader,
    health: health::HealthReader,
    names: names::NamesReader,
}

impl Reader {
    fn take(&mut self, bytes: &[u8]) -> Result<(), String> {
        let (mark, piece) = bytes.split_first().ok_or("it is empty")?;
        if self.pending.len() + piece.len() > JOINED_BYTES {
            return Err(format!("continued records exceed {JOINED_BYTES} bytes"));
        }
        self.pending.extend_from_slice(piece);
        match *mark {
            CONTINUED => Ok(()),
            WHOLE => {
                let json = std::mem::take(&mut self.pending);
                let record = serde_json::from_slice(&json).map_err(|error| describe(&json, &error))?;
                self.insert(record)
            }
            other => Err(format!("it starts with byte {other:#04x}, not '=' or '+'")),
        }
    }

    fn insert(&mut self, record: Record) -> Result<(), String> {
        match record {
            Record::Header(_) if self.header.is_some() => return Err("a second header".to_owned()),
            Record::Header(header) => {
                check_version(header.version)?;
                check_level(&header)?;
                self.header = Some(header);
                return Ok(());
            }
            _ if self.header.is_none() => return Err("a header must come first".to_owned()),
            Record::Node { id, record } => {
                self.state.nodes.insert(id, record);
            }
            Record::Binds { node, binds } => {
                let record = self.state.nodes.get_mut(&node);
                let record = record.ok_or_else(|| format!("binds of node {node}, which is not in the snapshot"))?;
                record.binds.extend(binds);
            }
            Record::JoinToken { id, record } => {
                self.state.join_tokens.insert(id, record);
            }
            Record::Resolved(names) => self.state.names.restore_resolved(names),
            Record::Name(entry) => self.names.take(entry),
            Record::Object(object) => {
                self.state.objects.insert(object.key(), object);
            }
            Record::LastGood(content, object) => {
                self.state.last_good.insert((object.key(), content), object);
            }
            Record::AutoAssigned(keys) => self.state.auto_assigned.extend(keys),
            Record::HeldBack(listener) => {
                self.state.held_back.insert(listener);
            }
            Record::Revision(revision) => {
                let latest = self.state.history.latest();
                if latest != 0 && latest.checked_add(1) != Some(revision.number) {
                    return Err(format!("revision {} follows revision {latest}", revision.number));
                }
                self.state.history.push(revision);
            }
            Record::PendingRevision(pending) => {
                let number = pending.revision.number;
                self.state.history.unconfirmed.pending.insert(number, pending);
            }
            Record::RemovedFrontend(removed) => self.state.history.unconfirmed.removed.push_back(removed),
            Record::Phases(record) => self.phases.phases(record)?,
            Record::Pool(record) => self.phases.pool(record),
            Record::Holds(record) => self.phases.holds(record),
            Record::Verdict(record) => self.health.verdict(record),
        }
        Ok(())
    }

    fn finish(mut self) -> Result<State, String> {
        let header = self.header.take().ok_or("there is no header")?;
        if !self.pending.is_empty() {
            return Err("the last record is continued, but nothing follows".to_owned());
        }
        let mut state = self.state;
        for (what, announced, found) in [
            ("nodes", header.nodes, state.nodes.len()),
            ("join tokens", header.join_tokens, state.join_tokens.len()),
            ("resolved names", header.resolved, state.names.resolved().len()),
            ("DNS name records", header.names, self.names.len()),
            ("listeners that are held back", header.held_back, state.held_back.len()),
            ("revisions", header.revisions, state.history.revisions().count()),
            (
                "unconfirmed changes",
                header.unconfirmed,
                unconfirmed_records(&state).len(),
            ),
            ("last good versions", header.last_good, state.last_good.len()),
            ("objects", header.objects, state.objects.len()),
            (
                "objects with automatic addresses",
                header.auto_assigned,
                state.auto_assigned.len(),
            ),
        ] {
            if announced != found {
                return Err(format!("the header announces {announced} {what}, {found} were found"));
            }
        }
        state.time = header.time;
        state.revision = header.revision;
        state.access_revision = header.revision;
        state.level = header.level;
        state.next_node = header.next_node;
        state.sealing_key = header.sealing_key;
        state.orphaned_leases = header.orphaned_leases.into_iter().collect();
        state.released_hook_epoch = header.released_hook_epoch.map_or(0, NonZeroU32::get);
        state.cluster_keys = header.cluster_keys.map(|keys| *keys);
        state.cluster = match (header.cluster, header.seed) {
            (Some(uid), Some(seed)) => Some(Cluster { uid, seed }),
            (None, None) => None,
            _ => return Err("the header has a cluster without a seed, or a seed without a cluster".to_owned()),
        };
        state.changes = ChangeRing::starting_after(state.revision);
        state.rebuild_index();
        self.names.finish(&mut state);
        self.health.finish(&mut state, header.health)?;
        self.phases.finish(&mut state, header.phases)?;
        Ok(state)
    }
}

fn check_version(version: u32) -> Result<(), String> {
    match version {
        OLDEST_VERSION..=VERSION => Ok(()),
        ..OLDEST_VERSION => Err(format!(
            "it is of version {version}, which no release wrote: create a new cluster and apply the manifests again"
        )),
        _ => Err(format!(
            "it is of version {version}, this binary reads up to version {VERSION}: run the binary that wrote it, or a newer one"
        )),
    }
}

/// A state before `InitCluster` has no level.
fn check_level(header: &Header) -> Result<(), String> {
    let (oldest, newest) = (level::OLDEST, level::CURRENT);
    if header.cluster.is_none() || (oldest..=newest).contains(&header.level) {
        return Ok(());
    }
    Err(format!(
        "it is of cluster level {}, this binary supports levels {oldest} to {newest}: run the binary that wrote it",
        header.level
    ))
}

/// Describes a decoding error. If the header is from a newer version, reports that instead of its unknown fields.
fn describe(json: &[u8], error: &serde_json::Error) -> String {
    let version = serde_json::from_slice::<serde_json::Value>(json)
        .ok()
        .and_then(|value| value.get("Header")?.get("version")?.as_u64())
        .and_then(|version| u32::try_from(version).ok());
    match version.map(check_version) {
        Some(Err(problem)) => problem,
        _ => error.to_string(),
    }
}
