//! Audited administrative requests to a node.

use std::net::IpAddr;

use guideway_plan::node::NodeId;

/// The audit record of a successful or failed administrative request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminRequest {
    /// The requested operation.
    pub act: Act,
    /// The node name in the caller's certificate, or the name that a joining node requests.
    pub by: String,
    /// The caller's address.
    pub from: IpAddr,
    /// Log index of the operation; `None` if it failed or has no log entry.
    pub index: Option<u64>,
    /// The error message, if it failed.
    pub outcome: Result<(), String>,
}

/// An administrative operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Act {
    /// Creates a join token.
    Invite {
        /// The token ID. The secret is never recorded.
        token: String,
    },
    /// Joins the cluster.
    Join {
        /// ID of the presented token.
        token: String,
    },
    /// Removes a member permanently.
    Remove {
        /// The removed member.
        node: NodeId,
    },
    /// Rotates the node's key.
    RotateKey,
    /// The CA and the Secret encryption key are rotated.
    RotateClusterKeys,
    /// The node becomes the only member.
    Recover,
    /// The cluster level is raised after an upgrade.
    Finalize,
}

impl Act {
    /// The verb in the audit log.
    pub fn verb(&self) -> &'static str {
        match self {
            Act::Invite { .. } => "invite",
            Act::Join { .. } => "join",
            Act::Remove { .. } => "remove",
            Act::RotateKey => "rotate-key",
            Act::RotateClusterKeys => "rotate-cluster-keys",
            Act::Recover => "recover",
            Act::Finalize => "finalize",
        }
    }

    /// ID of the join token involved.
    pub fn token(&self) -> Option<&str> {
        match self {
            Act::Invite { token } | Act::Join { token } => Some(token),
            Act::Remove { .. } | Act::RotateKey | Act::RotateClusterKeys | Act::Recover | Act::Finalize => None,
        }
    }

    /// The target member, if it is not the caller.
    pub fn node(&self) -> Option<NodeId> {
        match self {
            Act::Remove { node } => Some(*node),
            _ => None,
        }
    }
}
