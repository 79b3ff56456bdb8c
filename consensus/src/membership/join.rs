//! Creates a cluster, or joins one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use guideway_identity::{Authority, JoinToken, Joiner, Key, SealingKeys};
use guideway_plan::NodeId;
use guideway_plan::digest::Digest;
use guideway_plan::node::NodeInfo;
use guideway_state::outcome::InvalidJoinToken;
use guideway_state::state::Applied;
use guideway_state::{Command, Outcome, Proposal, Refusal, wire};
use openraft::ServerState;
use openraft::impls::BasicNode;
use rustls::AlertDescription;
use rustls_pki_types::UnixTime;
use tokio::sync::watch;

use crate::config::Tuning;
use crate::identity::credentials::directory::{self, IdentityDirectory};
use crate::identity::credentials::keyring::StoredAuthorities;
use crate::identity::credentials::{Credentials, CredentialsError, Names, certified};
use crate::identity::file::Identity;
use crate::raft::context::blocking;
use crate::raft::instance::Raft;
use crate::raft::messages::{JOIN_TIMEOUT, JoinRequest, JoinResponse};
use crate::raft::state_machine::{SnapshotPressure, StateMachine};
use crate::runtime::clock;
use crate::runtime::raft_types::Payload;
use crate::store::{self, Store};
use crate::transport::addresses::Members;
use crate::transport::authentication::{ListedMember, MemberList};
use crate::transport::network::Network;
use crate::transport::{Call, CallError, Dialer, Levels, Peers, Target};

/// Why a cluster could not be created.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    /// The directory holds a node already.
    #[error("{path:?} already holds node {node}: start it, or choose an empty directory")]
    NotEmpty {
        /// The directory.
        path: PathBuf,
        /// The ID of the existing node.
        node: NodeId,
    },
    /// The command is not `InitCluster`.
    #[error("the first command of a cluster must be InitCluster")]
    NotInitCluster,
    /// The state refused the command.
    #[error("the new cluster's first command was rejected: {0}")]
    Refused(Box<Refusal>),
    /// The directory cannot be written.
    #[error("{path:?}: {source}")]
    Io {
        /// The file's path.
        path: PathBuf,
        /// The cause of the failure.
        source: std::io::Error,
    },
    /// The store cannot be made.
    #[error("failed to create the store in {path:?}: {problem}")]
    Store {
        /// The directory.
        path: PathBuf,
        /// The cause of the failure.
        problem: String,
    },
    /// The cluster CA or the node's certificate cannot be made.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
}

/// Why a join failed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The directory holds a node that has been started.
    #[error("{path:?} already holds node {node}: start it, or choose an empty directory")]
    NotEmpty {
        /// The directory.
        path: PathBuf,
        /// The ID of the existing node.
        node: NodeId,
    },
    /// The member is unreachable.
    #[error("join request to member {member} failed: {problem}")]
    Unreachable {
        /// Its peer address.
        member: String,
        /// The cause of the failure.
        problem: String,
    },
    /// Neither the token nor the caller gave a member address.
    #[error("the token contains no member address: pass one with --member HOST:PORT")]
    NoMember,
    /// The token was rejected.
    #[error(
        "member {member} rejected the join request: the token {fault}; create a new one with `guideway invite` on a member"
    )]
    Token {
        /// Its peer address.
        member: String,
        /// The reason for the rejection.
        fault: InvalidJoinToken,
    },
    /// This node's key or the received credentials are unusable.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The cluster refused.
    #[error("the cluster rejected the join request: {0}")]
    Refused(Box<Refusal>),
    /// The join could not be committed.
    #[error("member {member} failed to commit the join request: {problem}")]
    Undecided {
        /// Its peer address.
        member: String,
        /// The member's error message.
        problem: String,
    },
    /// The directory cannot be written.
    #[error("{path:?}: {source}")]
    Io {
        /// The file's path.
        path: PathBuf,
        /// The cause of the failure.
        source: std::io::Error,
    },
}

/// Parameters of a cluster's first node.
#[derive(Clone, Debug)]
pub struct Founding {
    /// The advertised peer address, as `host:port`.
    pub peer_address: String,
    /// Subject alternative names of the node certificate, in addition to the node name and loopback.
    pub names: Names,
    /// Lifetime of node certificates.
    pub certificate_life: Duration,
}

/// Creates a cluster and its CA in an empty directory, and commits `init`, which must be `InitCluster`. This node
/// becomes node 1 and the only voter. The directory is then ready for [`crate::Consensus::start`].
///
/// Files left by an interrupted attempt are removed.
///
/// # Errors
/// The directory holds a node, or cannot be written.
pub async fn init(data_dir: &Path, init: Command, founding: Founding) -> Result<NodeId, InitError> {
    let (cluster, name, level) = match &init {
        Command::InitCluster { cluster, node, .. } => (cluster.0.clone(), node.name.clone(), node.level),
        _ => return Err(InitError::NotInitCluster),
    };
    let io = |source| InitError::Io {
        path: data_dir.to_owned(),
        source,
    };
    if let Some(identity) = Identity::read(data_dir).map_err(io)? {
        return Err(InitError::NotEmpty {
            path: data_dir.to_owned(),
            node: identity.node,
        });
    }
    std::fs::create_dir_all(data_dir).map_err(io)?;
    for left in [store::DIRECTORY, store::WATERMARK_FILE, directory::DIRECTORY] {
        clear(&data_dir.join(left)).map_err(io)?;
    }
    let mut identity = Identity::new(FIRST, cluster, name);
    let key = make_authority(data_dir, &identity, &founding)?;
    let keys = Command::SetNodeKeys {
        node: FIRST,
        keys: vec![key],
    };
    let sealing = Command::SetSealingKey {
        id: make_sealing_key(data_dir)?,
    };
    begin_log(data_dir, vec![init, keys, sealing], &founding.peer_address).await?;
    Credentials::open(data_dir, founding.names.subject(&identity), founding.certificate_life)?;
    identity.started = true;
    identity.raise_to(level);
    identity.write(data_dir).map_err(io)?;
    Ok(FIRST)
}

/// Makes the cluster CA and the first node's key; returns the key's digest.
fn make_authority(data_dir: &Path, identity: &Identity, founding: &Founding) -> Result<Digest, CredentialsError> {
    let dir = IdentityDirectory::of(data_dir);
    dir.make()?;
    let authority = Authority::create(&identity.cluster, UnixTime::now()).map_err(CredentialsError::Sign)?;
    write_authority(&dir, authority.certificate_pem(), &authority.key_pem())?;
    let key = Digest(dir.key_or_new()?.fingerprint().0);
    let first = ListedMember {
        address: founding.peer_address.clone(),
        keys: vec![key],
    };
    let roster = MemberList {
        index: 0,
        highest: FIRST.0,
        members: BTreeMap::from([(FIRST.0, first)]),
    };
    dir.write_json(directory::MEMBERS, &roster)?;
    Ok(key)
}

/// Generates the Secret encryption key and returns its ID.
fn make_sealing_key(data_dir: &Path) -> Result<String, CredentialsError> {
    let dir = IdentityDirectory::of(data_dir);
    let keys = SealingKeys::generate().map_err(|source| CredentialsError::SealingKey {
        path: directory::SEALING_KEY.to_owned(),
        source,
    })?;
    dir.write_secret(directory::SEALING_KEY, &keys.text())?;
    Ok(keys.current().map(|id| id.to_string()).unwrap_or_default())
}

fn write_authority(dir: &IdentityDirectory, certificate: &str, key: &str) -> Result<(), CredentialsError> {
    dir.write_secret(directory::AUTHORITY_KEY, key)?;
    dir.write(directory::AUTHORITY_CERTIFICATE, certificate)
}

/// Loads the cluster CA and its private key from `data_dir`.
///
/// # Errors
/// The CA is missing or unreadable.
pub fn authority(data_dir: &Path) -> Result<Authority, CredentialsError> {
    IdentityDirectory::of(data_dir).authority()
}

/// The node that makes the cluster.
const FIRST: NodeId = NodeId(1);

/// How long the only voter may take to become leader.
const INIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Writes the first entries of the log: its voter and `commands`.
async fn begin_log(data_dir: &Path, commands: Vec<Command>, peer_address: &str) -> Result<(), InitError> {
    let failed = |problem: String| InitError::Store {
        path: data_dir.to_owned(),
        problem,
    };
    let path = data_dir.to_owned();
    let opened = blocking(move || Store::open(&path, true))
        .await
        .map_err(|error| failed(error.to_string()))?;
    let store = opened.map_err(|error| failed(error.to_string()))?;
    let outcome = first_entries(&store, commands, peer_address).await;
    blocking(move || store.close())
        .await
        .map_err(|error| failed(error.to_string()))?;
    match outcome.map_err(failed)? {
        Some(refusal) => Err(InitError::Refused(Box::new(refusal))),
        None => Ok(()),
    }
}

/// Returns the first refusal, if a command is refused.
fn first_entries<'a>(
    store: &'a Store,
    commands: Vec<Command>,
    peer_address: &'a str,
) -> BoxFuture<'a, Result<Option<Refusal>, String>> {
    Box::pin(async move {
        let text = |error: &dyn std::fmt::Display| error.to_string();
        let (applied, applied_here) = watch::channel(Applied::default());
        let machine = StateMachine::new(store.snapshots.clone(), applied.into(), SnapshotPressure::new(u64::MAX));
        let network = Network {
            peers: Arc::new(Peers::new(String::new(), None)),
            members: Members::new(applied_here.clone()),
            extra_timeout: watch::Sender::default().subscribe(),
            reversions: Default::default(),
        };
        let config = Tuning::default().raft()?;
        let raft = Raft::new(FIRST.0, config.into(), network, store.log.clone(), machine);
        let raft = raft.await.map_err(|error| text(&error))?;
        let members = BTreeMap::from([(FIRST.0, BasicNode::new(peer_address))]);
        raft.initialize(members).await.map_err(|error| text(&error))?;
        let elected = raft
            .wait(Some(INIT_TIMEOUT))
            .state(ServerState::Leader, "the only voter leads")
            .await;
        elected.map_err(|error| text(&error))?;
        let mut refused = None;
        for command in commands {
            let level = applied_here.borrow().state.level();
            let time = clock::now();
            let bytes = wire::encode_proposal_at(level, &Proposal { time, command });
            let written = raft.client_write(Payload(bytes.into())).await;
            if let Outcome::Refused(refusal) = written.map_err(|error| text(&error))?.data {
                refused = refused.or(Some(refusal));
            }
        }
        raft.shutdown().await.map_err(|error| text(&error))?;
        Ok(refused)
    })
}

/// Parameters of [`join`].
#[derive(Clone, Debug)]
pub struct Joining {
    /// The join token.
    pub token: JoinToken,
    /// `host:port` of a member to ask, instead of those in the token.
    pub member: Option<String>,
    /// The node's metadata.
    pub facts: NodeInfo,
    /// Subject alternative names of the node certificate, in addition to the node name and loopback.
    pub names: Names,
}

/// Joins a cluster, and writes the assigned node ID, the certificate and the CA into `data_dir`. The token is sent only
/// to servers that match its CA fingerprint.
///
/// A retry with the same name and token returns the same ID, as long as the node has never started.
///
/// # Errors
/// No member admitted the node, or the directory is unusable.
pub async fn join(data_dir: &Path, joining: Joining) -> Result<NodeId, JoinError> {
    let io = |source| JoinError::Io {
        path: data_dir.to_owned(),
        source,
    };
    let facts = &joining.facts;
    if let Some(identity) = Identity::read(data_dir).map_err(io)?
        && (identity.started || identity.name != facts.name)
    {
        return Err(JoinError::NotEmpty {
            path: data_dir.to_owned(),
            node: identity.node,
        });
    }
    let dir = IdentityDirectory::of(data_dir);
    dir.make()?;
    let key = dir.key_or_new()?;
    let members = match &joining.member {
        Some(member) => std::slice::from_ref(member),
        None => joining.token.members(),
    };
    let mut last = JoinError::NoMember;
    for member in members {
        match request_join(member, &joining, &key).await {
            Ok(admission) => {
                let facts = facts.clone();
                let written = tokio::task::spawn_blocking({
                    let (data_dir, dir) = (data_dir.to_owned(), dir.clone());
                    move || store_admission(&data_dir, &dir, facts, admission)
                });
                return written.await.map_err(|error| io(std::io::Error::other(error)))?;
            }
            // Another member may be reachable, or may already have applied the token.
            Err(error @ (JoinError::Token { .. } | JoinError::Undecided { .. })) => last = error,
            Err(JoinError::Unreachable { member, problem }) => match &mut last {
                // A member that is down must not hide what the others have answered.
                JoinError::Unreachable { problem: all, .. } => {
                    for line in problem.lines() {
                        if !all.contains(line) {
                            *all += &format!("\n{line}");
                        }
                    }
                }
                JoinError::NoMember => last = JoinError::Unreachable { member, problem },
                _ => {}
            },
            Err(error) => return Err(error),
        }
    }
    Err(last)
}

/// The ID and credentials from a successful join.
struct Given {
    node: NodeId,
    cluster: String,
    certificate: String,
    authority: String,
    authority_key: String,
    sealing_key: String,
    keyring: Option<Box<StoredAuthorities>>,
    roster: MemberList,
}

async fn request_join(member: &str, joining: &Joining, key: &Key) -> Result<Given, JoinError> {
    let token = &joining.token;
    let presented = Joiner::certificate(token, key, UnixTime::now()).map_err(CredentialsError::Sign)?;
    let dialer = Dialer::pinned(token.authority(), certified(vec![presented], key)?);
    let target = Target {
        address: member.to_owned(),
        node: None,
    };
    let request = JoinRequest {
        facts: joining.facts.clone(),
        names: joining.names.clone(),
        time: clock::now(),
    };
    let response = Peers::new(String::new(), Some(dialer))
        .checking(Levels::of_command(joining.facts.level))
        .call(&target, Call::Join, &request, JOIN_TIMEOUT)
        .await;
    let member = || member.to_owned();
    match response.map_err(|error| join_error(member(), &error))? {
        JoinResponse::Given {
            node,
            cluster,
            certificate,
            authority,
            authority_key,
            sealing_key,
            keyring,
            roster,
        } => Ok(Given {
            node,
            cluster,
            certificate,
            authority,
            authority_key,
            sealing_key,
            keyring,
            roster,
        }),
        JoinResponse::Refused(Refusal::JoinToken { fault, .. }) => Err(JoinError::Token {
            member: member(),
            fault,
        }),
        JoinResponse::Refused(refusal) => Err(JoinError::Refused(Box::new(refusal))),
        JoinResponse::Undecided(problem) => Err(JoinError::Undecided {
            member: member(),
            problem,
        }),
    }
}

/// Maps a member's TLS alert to the token error that it stands for.
fn join_error(member: String, error: &CallError) -> JoinError {
    let fault = match error {
        CallError::AuthenticationFailed { alert: Some(alert), .. } => match *alert {
            AlertDescription::CertificateRevoked => Some(InvalidJoinToken::Used),
            AlertDescription::CertificateExpired => Some(InvalidJoinToken::Expired),
            AlertDescription::AccessDenied => Some(InvalidJoinToken::Unknown),
            _ => None,
        },
        _ => None,
    };
    match fault {
        Some(fault) => JoinError::Token { member, fault },
        None => JoinError::Unreachable {
            member,
            problem: with_remedy(error),
        },
    }
}

/// Describes a failed call. Only one that got no answer points to the network.
fn with_remedy(error: &CallError) -> String {
    match error {
        CallError::NotSent { address, .. } | CallError::TimedOut { address, .. } | CallError::Lost { address, .. } => {
            let port = address.rsplit(':').next().unwrap_or_default();
            format!(
                "{error}\nCheck that this is the peer.listen of a running node (`guideway status` lists them), and that every \
                 firewall between the nodes, including their own, allows TCP port {port}."
            )
        }
        CallError::AuthenticationFailed { .. } | CallError::Refused { .. } => error.to_string(),
    }
}

/// Stores the join's result. The identity file comes last, because it marks the directory as initialized.
fn store_admission(
    data_dir: &Path,
    dir: &IdentityDirectory,
    facts: NodeInfo,
    admission: Given,
) -> Result<NodeId, JoinError> {
    write_authority(dir, &admission.authority, &admission.authority_key)?;
    dir.write_secret(directory::SEALING_KEY, &admission.sealing_key)?;
    if let Some(stored) = &admission.keyring {
        dir.write_authorities(stored)?;
    }
    // Check that the keys parse before completing the join.
    dir.authority()?;
    dir.sealing_keys()?;
    dir.write(directory::NODE_CERTIFICATE, &admission.certificate)?;
    dir.write_json(directory::MEMBERS, &admission.roster)?;
    let mut identity = Identity::new(admission.node, admission.cluster, facts.name);
    identity.witness = facts.witness;
    identity.write(data_dir).map_err(|source| JoinError::Io {
        path: data_dir.to_owned(),
        source,
    })?;
    Ok(admission.node)
}

pub(crate) fn clear(path: &Path) -> std::io::Result<()> {
    let removed = if path.is_dir() {
        std::fs::remove_dir_all(path)
    } else {
        std::fs::remove_file(path)
    };
    match removed {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
