//! Restores a cluster from a backup. Objects, hash seed and cluster ID are kept; one new node replaces all members.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use guideway_plan::NodeId;
use guideway_plan::digest::Digest;
use guideway_plan::node::NodeInfo;
use guideway_resources::meta::UnixMillis;
use guideway_state::cluster_keys::{ClusterKeys, KeyIds, RotationPhase};
use guideway_state::{Command, Outcome, Proposal, Refusal, State};
use openraft::impls::BasicNode;
use openraft::storage::RaftLogStorage;

use crate::backup::Backup;
use crate::backup::migration::Migration;
use crate::identity::credentials::directory::{self, IdentityDirectory};
use crate::identity::credentials::keyring::Keyring;
use crate::identity::credentials::{Credentials, CredentialsError};
use crate::identity::file::Identity;
use crate::membership::join::{Founding, InitError, clear};
use crate::raft::context::blocking;
use crate::runtime::clock;
use crate::runtime::raft_types::{LeaderId, LogId, Membership, SnapshotMeta, StoredMembership, Vote};
use crate::store::{self, Store};
use crate::transport::authentication::{ListedMember, MemberList};

/// Parameters of [`restore`].
#[derive(Clone, Debug)]
pub struct Restoring {
    /// The same parameters as for a new cluster.
    pub founding: Founding,
    /// The node's metadata.
    pub facts: NodeInfo,
    /// A saved copy of a member's `identity` directory, with the cluster CA and the encryption keys.
    pub identity: Option<PathBuf>,
}

/// Why a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The data directory could not be initialized.
    #[error(transparent)]
    Init(#[from] InitError),
    /// The backup contains Secrets, but no encryption key was supplied.
    #[error(
        "the backup contains {secrets} encrypted Secrets that need key {key}: pass a saved copy of a member's `identity` directory with --identity"
    )]
    NeedsIdentity {
        /// Number of encrypted Secrets.
        secrets: usize,
        /// ID of the key that encrypts the backup's Secrets.
        key: String,
    },
    /// The supplied encryption key does not match the backup.
    #[error(
        "{path:?} contains encryption key {found}, but the backup's Secrets are encrypted with key {wanted}: it belongs to another cluster, or was copied before a key rotation"
    )]
    OtherKey {
        /// The directory.
        path: PathBuf,
        /// ID of the supplied key.
        found: String,
        /// ID of the key that encrypts the backup's Secrets.
        wanted: String,
    },
    /// The restored state rejected the new node.
    #[error("the restored state rejected the new node: {0}")]
    Refused(Box<Refusal>),
}

impl From<CredentialsError> for RestoreError {
    fn from(error: CredentialsError) -> RestoreError {
        RestoreError::Init(error.into())
    }
}

/// Restores a backup into an empty directory. The node gets the next ID, the old members are removed, and join tokens
/// are revoked. A backup below the level of the last release is migrated to that level. With a saved identity, existing certificates and kubeconfigs stay valid.
///
/// # Errors
/// The directory holds a node or cannot be written, or the identity does not fit the backup.
pub async fn restore(data_dir: &Path, backup: Backup, restoring: Restoring) -> Result<NodeId, RestoreError> {
    let io = |source| InitError::Io {
        path: data_dir.to_owned(),
        source,
    };
    if let Some(identity) = Identity::read(data_dir).map_err(io)? {
        let path = data_dir.to_owned();
        let node = identity.node;
        return Err(InitError::NotEmpty { path, node }.into());
    }
    let (keys, record) = end_rotation(keys(&backup, restoring.identity.as_deref())?, &backup.state);
    std::fs::create_dir_all(data_dir).map_err(io)?;
    // This may delete the saved identity, which has already been read.
    for left in [store::DIRECTORY, store::WATERMARK_FILE, directory::DIRECTORY] {
        clear(&data_dir.join(left)).map_err(io)?;
    }
    let dir = IdentityDirectory::of(data_dir);
    dir.make()?;
    keys.store(&dir)?;
    let key = Digest(dir.key_or_new()?.fingerprint().0);
    let (state, node) = replace_members(backup.state, &restoring.facts, key, (&keys, record))?;
    let peer_address = &restoring.founding.peer_address;
    let member = ListedMember {
        address: peer_address.clone(),
        keys: vec![key],
    };
    let member_list = MemberList {
        index: 0,
        highest: node.0,
        members: BTreeMap::from([(node.0, member)]),
    };
    dir.write_json(directory::MEMBERS, &member_list)?;
    let cluster = backup.header.cluster;
    write_store(data_dir, state, (backup.header.index, node), peer_address).await?;
    let mut identity = Identity::new(node, cluster, restoring.facts.name);
    let subject = restoring.founding.names.subject(&identity);
    Credentials::open(data_dir, subject, restoring.founding.certificate_life)?;
    identity.started = true;
    identity.raise_to(backup.header.level);
    identity.write(data_dir).map_err(io)?;
    Ok(node)
}

/// Loads the saved keys, or generates new ones if the backup has no Secrets.
fn keys(backup: &Backup, saved: Option<&Path>) -> Result<Keyring, RestoreError> {
    let wanted = backup.header.sealing_key.clone().unwrap_or_default();
    let Some(path) = saved else {
        let secrets = backup.header.secrets;
        if secrets > 0 {
            return Err(RestoreError::NeedsIdentity { secrets, key: wanted });
        }
        return Ok(Keyring::generate(&backup.header.cluster)?);
    };
    let keys = Keyring::load(&IdentityDirectory::at(path))?;
    if keys.has_sealing_key(&wanted) {
        return Ok(keys);
    }
    let found = keys.ids().sealing;
    Err(RestoreError::OtherKey {
        path: path.to_owned(),
        found,
        wanted,
    })
}

/// The keys of the restored cluster, and the record that names them if the backup has one. A rotation in progress ends:
/// with the backup's active keys if the keyring has them, else with the keyring's.
fn end_rotation(keys: Keyring, state: &State) -> (Keyring, Option<ClusterKeys>) {
    let Some(before) = state.cluster_keys() else {
        return (keys.restarted(), None);
    };
    let record = |active: KeyIds| ClusterKeys {
        step: before.step + 1,
        active,
        phase: RotationPhase::Stable,
        ..before.clone()
    };
    let mut candidates = [before.active.clone(), keys.ids()].map(record).into_iter();
    let found = candidates.find_map(|record| Some((keys.arranged(&record, &[])?, Some(record))));
    found.unwrap_or((keys, None))
}

/// The state with the new node as its only member, at a level that is served.
fn replace_members(
    mut state: State,
    facts: &NodeInfo,
    key: Digest,
    (keyring, record): (&Keyring, Option<ClusterKeys>),
) -> Result<(State, NodeId), RestoreError> {
    let time = state.time().max(UnixMillis(clock::now().0));
    let apply = |state: &mut State, command| match state.apply(Proposal { time, command }) {
        Outcome::Refused(refusal) => Err(RestoreError::Refused(Box::new(refusal))),
        outcome => Ok(outcome),
    };
    for command in Migration::of(&state).commands {
        apply(&mut state, command)?;
    }
    let tokens: Vec<String> = state.join_tokens().map(|(id, _)| id.to_owned()).collect();
    for id in tokens {
        apply(&mut state, Command::RevokeJoinToken { id })?;
    }
    let members: Vec<NodeId> = state.nodes().map(|(id, _)| id).collect();
    for node in members {
        apply(&mut state, Command::RemoveNode { node })?;
    }
    let joined = apply(&mut state, Command::JoinNode { node: facts.clone() })?;
    let node = match joined {
        Outcome::NodeId(node) => node,
        _ => state.highest_node(),
    };
    let keys = vec![key];
    apply(&mut state, Command::SetNodeKeys { node, keys })?;
    let id = keyring.ids().sealing;
    apply(
        &mut state,
        record.map_or(Command::SetSealingKey { id }, Command::SetClusterKeys),
    )?;
    Ok((state, node))
}

/// Creates a store that contains only a snapshot of the state, at the index after the backup's.
async fn write_store(
    data_dir: &Path,
    state: State,
    (index, node): (u64, NodeId),
    peer_address: &str,
) -> Result<(), InitError> {
    let failed = |problem: String| InitError::Store {
        path: data_dir.to_owned(),
        problem,
    };
    let voters = vec![BTreeSet::from([node.0])];
    let nodes = BTreeMap::from([(node.0, BasicNode::new(peer_address))]);
    let membership = Membership::new(voters, nodes).map_err(|error| failed(error.to_string()))?;
    let last = LogId {
        leader_id: LeaderId {
            term: 1,
            node_id: node.0,
        },
        index: index + 1,
    };
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: StoredMembership::new(Some(last), membership),
    };
    let path = data_dir.to_owned();
    let write = move || {
        let store = Store::open(&path, true).map_err(|error| error.to_string())?;
        let written = write_snapshot(&store, &state, &meta).map_err(|error| error.to_string());
        Ok::<_, String>((store, written))
    };
    let written = blocking(write).await.map_err(|error| failed(error.to_string()))?;
    let (store, written) = written.map_err(failed)?;
    let voted = store.log.clone().save_vote(&Vote::new(1, node.0)).await;
    let closed = blocking(move || store.close()).await;
    written.map_err(failed)?;
    voted.map_err(|error| failed(error.to_string()))?;
    closed.map_err(|error| failed(error.to_string()))
}

fn write_snapshot(store: &Store, state: &State, meta: &SnapshotMeta) -> std::io::Result<()> {
    let mut writer = store.snapshots.begin()?;
    for record in state.snapshot_records() {
        writer.push_record(&record)?;
    }
    store.snapshots.publish(meta, &writer.finish()?)
}
