//! Reads the list of nodes.

use guideway_resources::resource::DrainPhase;
use guideway_wire::Computed;
use guideway_wire::node::{NodeBody, NodeDriver, NodeHostProblem, NodeStaleness, RaftRole};
use serde::Serialize;

use crate::{Client, RequestError, list};

pub const NODES: &str = "/apis/guideway.dev/v1alpha1/nodes";

/// One member, as `guideway status` prints it.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeRow {
    pub name: String,
    pub id: u64,
    pub role: RaftRole,
    /// Whether it only votes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    pub live: bool,
    /// Where listeners without an address of their own are bound, or `all`.
    pub address: String,
    /// The host of its peer address.
    pub peer_host: String,
    pub version: String,
    /// Highest cluster level that its binary supports.
    pub supported_level: u32,
    /// The level in force.
    pub cluster_level: u32,
    /// `None` if the node did not respond, like the next.
    pub applied_index: Option<u64>,
    pub sessions: Option<u64>,
    /// TLS-terminated sessions in processes from before an in-place upgrade.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_process_sessions: Option<u64>,
    /// The node's I/O driver and why it was chosen; `None` if the node did not respond.
    pub driver: Option<NodeDriver>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub host_problems: Vec<NodeHostProblem>,
    /// Phase of its Drain; `None` if there is none.
    pub drain: Option<DrainPhase>,
    /// Only of the queried node, while it has no leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub staleness: Option<NodeStaleness>,
}

impl From<Computed<NodeBody>> for NodeRow {
    fn from(node: Computed<NodeBody>) -> NodeRow {
        let status = node.body.status;
        let peer_host = status.peer_address.rsplit_once(':').map_or("", |(host, _)| host);
        NodeRow {
            name: node.metadata.name,
            id: status.id,
            role: status.role,
            witness: status.witness,
            live: status.live,
            address: (status.data_address).map_or_else(|| "all".to_owned(), |address| address.to_string()),
            peer_host: peer_host.trim_matches(['[', ']']).to_owned(),
            version: status.version,
            supported_level: status.supported_level,
            cluster_level: status.cluster_level,
            applied_index: status.applied_index,
            sessions: status.sessions,
            old_process_sessions: status.old_process_sessions,
            driver: status.driver,
            host_problems: status.host_problems,
            drain: status.drain.map(|drain| drain.phase),
            staleness: status.staleness,
        }
    }
}

impl NodeRow {
    pub fn leads(&self) -> bool {
        self.role == RaftRole::Leader
    }

    pub fn votes(&self) -> bool {
        self.role != RaftRole::Learner
    }

    pub fn cells(&self) -> [String; 10] {
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let role = match self.role {
            RaftRole::Follower if self.witness => "witness".to_owned(),
            role => guideway_wire::name_of(role),
        };
        let address = if self.address == "all" {
            &self.peer_host
        } else {
            &self.address
        };
        [
            self.name.clone(),
            self.id.to_string(),
            role,
            if self.live { "yes" } else { "NO" }.to_owned(),
            address.clone(),
            self.version.clone(),
            or_dash(self.applied_index.map(|index| index.to_string())),
            or_dash(self.sessions.map(|sessions| sessions.to_string())),
            or_dash(self.driver.as_ref().map(|driver| driver.name.clone())),
            or_dash(self.drain.map(guideway_wire::name_of)),
        ]
    }
}

/// Lists the members from the server's local state.
pub async fn nodes(client: &Client) -> Result<Vec<NodeRow>, RequestError> {
    let all = list::local::<Computed<NodeBody>>(client, NODES).await?;
    Ok(all.into_iter().map(NodeRow::from).collect())
}
