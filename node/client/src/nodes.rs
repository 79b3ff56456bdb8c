//! Reads the list of nodes.

use std::collections::BTreeMap;

use guideway_plan::node::DriverInfo;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Client, RequestError};

pub const NODES: &str = "/apis/guideway.dev/v1alpha1/nodes";

/// One member.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeRow {
    pub name: String,
    pub id: Option<u64>,
    /// `leader`, `follower` or `learner`.
    pub role: String,
    /// Whether it only votes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    pub live: Option<bool>,
    /// Where listeners without an address of their own are bound, or `all`.
    pub address: String,
    /// The host of its peer address.
    pub(crate) peer_host: Option<String>,
    pub version: Option<String>,
    /// Highest cluster level that its binary supports.
    pub supported_level: Option<u64>,
    /// The level in force.
    pub cluster_level: Option<u64>,
    /// `None` if the node did not respond.
    pub applied_index: Option<u64>,
    /// `None` if the node did not respond.
    pub sessions: Option<u64>,
    /// TLS-terminated sessions in processes from before an in-place upgrade.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_process_sessions: Option<u64>,
    /// The node's I/O driver and why it was chosen; `None` if the node did not respond.
    pub driver: Option<DriverInfo>,
    /// Each with a `reason` and a `message`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub host_problems: Vec<Value>,
    /// Phase of its Drain; `None` if there is none.
    pub drain: Option<String>,
    /// Only of the queried node, while it has no leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub staleness: Option<Staleness>,
}

/// The view of a node without a leader.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Staleness {
    /// When its data was last known to be current.
    pub since: String,
    pub reachable_voters: u64,
    pub voters: u64,
    /// By floating address, according to heartbeats.
    pub address_holders: BTreeMap<String, Vec<String>>,
}

impl NodeRow {
    pub fn of(object: &Value) -> NodeRow {
        let status = &object["status"];
        let text = |field: &str| status[field].as_str().map(str::to_owned);
        NodeRow {
            name: object["metadata"]["name"].as_str().unwrap_or_default().to_owned(),
            id: status["id"].as_u64(),
            role: text("role").unwrap_or_default(),
            witness: status["witness"] == true,
            live: status["live"].as_bool(),
            address: text("dataAddress").unwrap_or_else(|| "all".to_owned()),
            peer_host: text("peerAddress")
                .and_then(|peer| Some(peer.rsplit_once(':')?.0.trim_matches(['[', ']']).to_owned())),
            version: text("version"),
            supported_level: status["supportedLevel"].as_u64(),
            cluster_level: status["clusterLevel"].as_u64(),
            applied_index: status["appliedIndex"].as_u64(),
            sessions: status["sessions"].as_u64(),
            old_process_sessions: status["oldProcessSessions"].as_u64(),
            driver: serde_json::from_value(status["driver"].clone()).ok(),
            host_problems: status["hostProblems"].as_array().cloned().unwrap_or_default(),
            drain: status["drain"]["phase"].as_str().map(str::to_owned),
            staleness: serde_json::from_value(status["staleness"].clone()).ok(),
        }
    }

    pub fn leads(&self) -> bool {
        self.role == "leader"
    }

    pub fn votes(&self) -> bool {
        self.leads() || self.role == "follower"
    }

    pub fn cells(&self) -> [String; 10] {
        let number = |value: Option<u64>| value.map_or_else(|| "-".to_owned(), |number| number.to_string());
        let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "-".to_owned());
        let live = match self.live {
            Some(true) => "yes",
            Some(false) => "NO",
            None => "-",
        };
        [
            self.name.clone(),
            number(self.id),
            match self.witness && self.role == "follower" {
                true => "witness".to_owned(),
                false => self.role.clone(),
            },
            live.to_owned(),
            if self.address == "all" {
                text(&self.peer_host)
            } else {
                self.address.clone()
            },
            text(&self.version),
            number(self.applied_index),
            number(self.sessions),
            text(&self.driver.as_ref().map(|driver| driver.name.clone())),
            text(&self.drain),
        ]
    }
}

/// Lists the members from the server's local state.
pub async fn nodes(client: &Client) -> Result<Vec<NodeRow>, RequestError> {
    let list = client.get(&format!("{NODES}?resourceVersion=0")).await?;
    Ok(items(&list).map(NodeRow::of).collect())
}

pub fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list["items"].as_array().into_iter().flatten()
}
