//! Bodies of the requests and responses between nodes, other than Raft's own.

use std::time::Duration;

use guideway_plan::NodeId;
use guideway_plan::node::{Incarnation, NodeInfo};
use guideway_resources::meta::UnixMillis;
use guideway_state::Refusal;
use serde::{Deserialize, Serialize};

use crate::config::latency::DiskLatency;
use crate::identity::credentials::Names;
use crate::identity::credentials::keyring::StoredAuthorities;
use crate::raft::disk_space::SpaceReport;
use crate::transport::authentication::MemberList;

/// Timeout of a join request.
pub(crate) const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The response to a ping.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pong {
    /// Identifies this run of the process.
    pub(crate) incarnation: Incarnation,
    /// A member's free disk space.
    pub(crate) space: SpaceReport,
    /// Whether it is about to stop, so that leadership must not be handed to it.
    pub(crate) resigned: bool,
    /// The latency of its log.
    pub(crate) disk: DiskLatency,
    /// Why its Raft does not run, if it does not.
    pub(crate) problem: Option<String>,
    /// The step of key rotation that its keyring follows; 0 if none.
    pub(crate) key_step: u64,
    /// Whether it has just heard from a leader.
    pub(crate) has_leader: bool,
    /// Its wall clock.
    pub(crate) time: UnixMillis,
}

/// A request to join the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    /// The node's metadata.
    pub(crate) facts: NodeInfo,
    /// Subject alternative names of the node certificate, in addition to the node name and loopback.
    pub(crate) names: Names,
    /// Its wall clock.
    pub(crate) time: UnixMillis,
}

/// The response to a local admin request: the result, or an error message.
pub(crate) type AdminResult<T> = Result<T, String>;

/// The response to a [`JoinRequest`].
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum JoinResponse {
    /// The node was admitted.
    Given {
        /// The new node's ID.
        node: NodeId,
        /// The cluster ID.
        cluster: String,
        /// Certificate of the new node, followed by the CA's, in PEM.
        certificate: String,
        /// Certificate of the cluster CA, in PEM.
        authority: String,
        /// Its key, in PEM: the new node signs its own certificates from then on.
        authority_key: String,
        /// The Secret encryption keys, in their file format.
        sealing_key: String,
        /// The CAs, if they have been rotated.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        keyring: Option<Box<StoredAuthorities>>,
        roster: MemberList,
    },
    /// The cluster rejected the node.
    Refused(Refusal),
    /// The join could not be committed.
    Undecided(String),
}
