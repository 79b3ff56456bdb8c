//! Bodies of the requests and responses between nodes, other than Raft's own.

use std::time::Duration;

use guideway_model::node::{Incarnation, NodeFacts};
use guideway_model::{NodeId, Refusal};
use serde::{Deserialize, Serialize};

use crate::config::latency::DiskLatency;
use crate::identity::credentials::Names;
use crate::identity::credentials::keyring::StoredAuthorities;
use crate::raft::disk_space::SpaceReport;
use crate::transport::authentication::MemberList;

/// How long members may take to agree on a place for a new one.
pub(crate) const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

/// What a node says that is alive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pong {
    /// This start of it.
    pub(crate) incarnation: Incarnation,
    /// Its disk.
    pub(crate) space: SpaceReport,
    /// Whether it is about to stop, so that leadership must not be handed to it.
    pub(crate) resigned: bool,
    /// The latency of its log. Guideway 0.1.0 does not send it.
    #[serde(default)]
    pub(crate) disk: DiskLatency,
    /// Why its Raft does not run, if it does not.
    #[serde(default)]
    pub(crate) problem: Option<String>,
    /// The step of key rotation that its keyring follows; 0 if none.
    #[serde(default)]
    pub(crate) key_step: u64,
}

/// What a node says of itself that asks for a place.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    /// As it is replicated.
    pub(crate) facts: NodeFacts,
    /// For its certificate.
    pub(crate) names: Names,
}

/// What a node answers a command beside it: what came of it, or why nothing did.
pub(crate) type Beside<T> = Result<T, String>;

/// What a node says that was asked for a place in the cluster.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum JoinResponse {
    /// There is one.
    Given {
        /// The number of the new node.
        node: NodeId,
        /// Identity of the cluster.
        cluster: String,
        /// Certificate of the new node, followed by the authority's, in PEM.
        certificate: String,
        /// Certificate of the cluster's authority, in PEM.
        authority: String,
        /// Its key, in PEM: the new node signs its own certificates from then on.
        authority_key: String,
        /// The keys with which Secrets are sealed, as their file has them.
        sealing_key: String,
        /// The CAs, if they have been rotated.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        keyring: Option<Box<StoredAuthorities>>,
        /// Members.
        roster: MemberList,
    },
    /// The cluster decided against it.
    Refused(Refusal),
    /// The cluster could not decide.
    Undecided(String),
}
