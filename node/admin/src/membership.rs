//! `guideway init`, `join` and `invite`.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use guideway_client::{Access, AccessError, Client, RequestError};
use guideway_client::{list::Page, nodes::NODES};
use guideway_config::Config;
use guideway_consensus::{self as consensus, Founding, InviteError, Joining, LocalClient, LocalClientError};
use guideway_identity::{JoinToken, KubeconfigServer};
use guideway_plan::NodeId;
use guideway_resources::meta::Uid;
use guideway_resources::resource::AddressUserKind;
use guideway_state::{Command, Refusal};
use guideway_wire::{Computed, node::NodeBody};
use rustix::rand::{GetRandomFlags, getrandom};
use uuid::Uuid;

use crate::kubeconfig::{ADMIN_KUBECONFIG, AdminError, administrator, write_private};
use crate::node_info;

/// Why `guideway init` failed.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    /// The data directory or the store could not be created.
    #[error(transparent)]
    Store(#[from] consensus::InitError),
    /// The system gave no random bytes for the cluster's hash seed.
    #[error("failed to generate the cluster's hash seed: {0}")]
    Random(io::Error),
    /// The administrator's kubeconfig could not be made.
    #[error(transparent)]
    Admin(#[from] AdminError),
}

/// Why a kubeconfig for all nodes could not be created.
#[derive(Debug, thiserror::Error)]
pub enum KubeconfigError {
    /// The temporary admin credentials are unusable.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// Listing the nodes failed.
    #[error("{0}\nThe node of this configuration must be running.")]
    Request(#[from] RequestError),
    /// The kubeconfig cannot be generated or written.
    #[error(transparent)]
    Admin(#[from] AdminError),
}

/// Why `guideway join` failed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The data directory is unusable.
    #[error("{problem}")]
    Directory {
        path: PathBuf,
        /// The error and its remedy.
        problem: String,
    },
    /// A node of this name is a member already.
    #[error(
        "join through {member} failed: the cluster has a node named {name} already; choose another --name, set \
         another `name` in the configuration, or remove the old node first"
    )]
    NameTaken {
        /// The address of the contacted member.
        member: String,
        name: String,
    },
    /// The member is unreachable, or the join was rejected or not committed.
    #[error("join through {member} failed: {problem}")]
    Member {
        /// The address of the contacted member.
        member: String,
        /// The cause and its remedy.
        problem: String,
    },
    /// The token was rejected.
    #[error("{0}")]
    Token(String),
    /// The node has joined, but the admin kubeconfig could not be written.
    #[error(transparent)]
    Admin(#[from] AdminError),
}

/// Timeout for listing nodes.
const NODES_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates a cluster in `data_dir`, with this node as its first.
pub async fn init(config: &Config) -> Result<NodeId, InitError> {
    let mut hash_seed = [0; 16];
    getrandom(&mut hash_seed, GetRandomFlags::empty()).map_err(|errno| InitError::Random(errno.into()))?;
    let command = Command::InitCluster {
        cluster: uid(),
        hash_seed,
        uids: [uid(), uid()],
        node: node_info::node_info(config),
    };
    let node = consensus::init(&config.data_dir, command, founding(config)).await?;
    write_admin(config)?;
    Ok(node)
}

/// The parameters for creating a cluster on this node.
pub fn founding(config: &Config) -> Founding {
    Founding {
        peer_address: config.peer_listen.to_string(),
        names: node_info::names(config),
        certificate_life: config.certificate_life,
    }
}

/// Makes a token with which `nodes` nodes can join within `life`, through the node that runs with this configuration.
pub async fn invite(config: &Config, life: Duration, nodes: u8) -> Result<JoinToken, InviteError> {
    let address = config.peer_listen.to_string();
    local_client(config)?.invite_nodes(&address, life, nodes).await
}

/// An admin client for the node with this configuration.
pub fn local_client(config: &Config) -> Result<LocalClient, LocalClientError> {
    LocalClient::new(&config.data_dir, config.peer_listen)
}

/// Joins through the peer address `member`, or those in the token, and initializes the data directory.
pub async fn join(config: &Config, token: &JoinToken, member: Option<&str>) -> Result<NodeId, JoinError> {
    join_as(config, token, member, false).await
}

/// [`join`] as a witness, which votes and serves no traffic.
pub async fn join_as_witness(config: &Config, token: &JoinToken, member: Option<&str>) -> Result<NodeId, JoinError> {
    join_as(config, token, member, true).await
}

async fn join_as(config: &Config, token: &JoinToken, member: Option<&str>, witness: bool) -> Result<NodeId, JoinError> {
    let joining = Joining {
        token: token.clone(),
        member: member.map(str::to_owned),
        facts: guideway_plan::node::NodeInfo {
            witness,
            ..node_info::node_info(config)
        },
        names: node_info::names(config),
    };
    let joined = consensus::join(&config.data_dir, joining).await;
    let asked = member.map_or_else(|| token.members().join(", "), str::to_owned);
    let node = joined.map_err(|error| join_error(config, &asked, error))?;
    write_admin(config)?;
    Ok(node)
}

/// Writes a cluster-admin kubeconfig. Only the data directory's owner can read it, who has the CA key anyway.
pub fn write_admin(config: &Config) -> Result<(), AdminError> {
    write_private(
        &config.data_dir.join(ADMIN_KUBECONFIG),
        &local_admin_kubeconfig(config)?,
    )
}

/// A new admin kubeconfig that points to this node.
fn local_admin_kubeconfig(config: &Config) -> Result<String, AdminError> {
    let server = KubeconfigServer {
        name: config.name.clone(),
        url: config.api_url(),
    };
    administrator(&config.data_dir, &[server])
}

/// A kubeconfig with a context per node, and the local node as the default. The nodes are listed with a fresh
/// certificate, because the existing kubeconfig may be lost or expired.
pub async fn kubeconfig_of_all(config: &Config) -> Result<String, KubeconfigError> {
    let path = config.data_dir.join(ADMIN_KUBECONFIG);
    let access = Access::from_text(&path, &local_admin_kubeconfig(config)?, None)?;
    let client = Client::new(access, NODES_TIMEOUT);
    let nodes: Page<Computed<NodeBody>> = client.read(NODES).await?;
    let named = |node: Computed<NodeBody>| KubeconfigServer {
        name: node.metadata.name,
        url: node.body.status.api_url,
    };
    let mut servers: Vec<KubeconfigServer> = nodes.items.into_iter().map(named).collect();
    servers.sort_by_key(|server| server.name != config.name);
    for floating in guideway_client::addresses::visible(&client).await? {
        if let Some(address) = floating.address().filter(|_| {
            floating
                .status
                .users
                .iter()
                .any(|user| user.kind == AddressUserKind::Api)
        }) {
            servers.push(KubeconfigServer {
                name: format!("floating/{}", floating.status.pool),
                url: format!("https://{}", SocketAddr::new(address, config.api_listen.port())),
            });
        }
    }
    Ok(administrator(&config.data_dir, &servers)?)
}

/// The ID of the member with this name, according to the local node's API.
pub async fn find_node(config: &Config, name: &str) -> Result<Option<NodeId>, KubeconfigError> {
    let path = config.data_dir.join(ADMIN_KUBECONFIG);
    let access = Access::from_text(&path, &local_admin_kubeconfig(config)?, None)?;
    let client = Client::new(access, NODES_TIMEOUT);
    let members = guideway_client::nodes::nodes(&client).await?;
    let member = members.into_iter().find(|member| member.name == name);
    Ok(member.map(|member| NodeId(member.id)))
}

fn join_error(config: &Config, member: &str, error: consensus::JoinError) -> JoinError {
    use consensus::JoinError as Cause;
    let member = member.to_owned();
    match error {
        Cause::NotEmpty { ref path, .. } | Cause::Io { ref path, .. } => JoinError::Directory {
            path: path.clone(),
            problem: error.to_string(),
        },
        Cause::Credentials(_) => JoinError::Directory {
            path: config.data_dir.clone(),
            problem: error.to_string(),
        },
        Cause::Token { .. } | Cause::NoMember => JoinError::Token(error.to_string()),
        Cause::Refused(refusal) => match *refusal {
            Refusal::NodeNameTaken(name) => JoinError::NameTaken { member, name },
            other => JoinError::Member {
                member,
                problem: format!("the cluster rejected {}: {other}", config.name),
            },
        },
        Cause::Unreachable { problem, .. } => JoinError::Member { member, problem },
        Cause::Undecided { problem, .. } => JoinError::Member {
            member,
            problem: format!(
                "the member could not commit the request: {problem}; check `guideway status` there, then try again"
            ),
        },
    }
}

fn uid() -> Uid {
    Uid(Uuid::new_v4().to_string())
}
