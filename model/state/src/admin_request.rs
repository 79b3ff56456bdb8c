//! Audited administrative requests to a node.

use std::net::IpAddr;

use guideway_plan::node::NodeId;

/// One that was carried out, or was to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Errand {
    /// What.
    pub act: Act,
    /// Name of the node whose certificate was shown; of one that joins, the name it asks for.
    pub by: String,
    /// From where.
    pub from: IpAddr,
    /// Index of the log at which it was done; `None` if it was not, or is no entry of the log.
    pub index: Option<u64>,
    /// Why it was not done.
    pub outcome: Result<(), String>,
}

/// What is asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Act {
    /// A token with which one node may join.
    Invite {
        /// Its id; the secret is nowhere.
        token: String,
    },
    /// A place in the cluster.
    Join {
        /// Id of the token that was shown.
        token: String,
    },
    /// A member is removed for good.
    Remove {
        /// Which.
        node: NodeId,
    },
    /// The node takes another key.
    RotateKey,
    /// The CA and the Secret encryption key are rotated.
    RotateClusterKeys,
    /// The node becomes the only member.
    Recover,
    /// The cluster level is raised after an upgrade.
    Finalize,
}

impl Act {
    /// In one word.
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

    /// The token it is about.
    pub fn token(&self) -> Option<&str> {
        match self {
            Act::Invite { token } | Act::Join { token } => Some(token),
            Act::Remove { .. } | Act::RotateKey | Act::RotateClusterKeys | Act::Recover | Act::Finalize => None,
        }
    }

    /// The member it is about, where that is not the one that asks.
    pub fn node(&self) -> Option<NodeId> {
        match self {
            Act::Remove { node } => Some(*node),
            _ => None,
        }
    }
}
