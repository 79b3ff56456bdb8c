//! The result of applying a command. A refusal is data: every node computes the same one.

mod display;

use guideway_plan::node::NodeId;
use guideway_resources::object::{Object, ObjectKey};
use serde::{Deserialize, Serialize};

pub use guideway_resources::validation::{Cause, CauseReason};

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    /// Success without a value, as for node records and bind reports.
    Done,
    /// The resulting object, or the last version of a deleted one.
    Object(Box<Object>),
    /// The ID assigned to a joining node.
    NodeId(NodeId),
    /// The outcome of each command in a batch. Objects are in their state after the whole batch.
    Together(Vec<Outcome>),
    /// Nothing changed.
    Refused(Refusal),
}

/// Why a join token is invalid. Displays as a sentence fragment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum InvalidJoinToken {
    /// The ID is unknown or the secret is wrong.
    #[error("is not known to this cluster")]
    Unknown,
    /// The token has expired.
    #[error("has expired")]
    Expired,
    /// Another node joined with it, or this one has started since.
    #[error("has been used")]
    Used,
}

/// Why a command was refused.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Refusal {
    /// No object has this key.
    NotFound(ObjectKey),
    /// An object with this key already exists.
    AlreadyExists(ObjectKey),
    /// The `resourceVersion` or UID precondition failed.
    Conflict {
        /// The object.
        key: ObjectKey,
        /// `resourceVersion` the writer expected.
        expected: Option<u64>,
        /// The current `resourceVersion`.
        actual: u64,
    },
    /// The change breaks rules that need the stored object, such as an immutable field.
    Invalid {
        /// The object.
        key: ObjectKey,
        /// Every rule that is broken.
        causes: Vec<Cause>,
    },
    /// The change is not allowed.
    Forbidden {
        /// The object.
        key: ObjectKey,
        /// The reason and the remedy.
        message: String,
    },
    /// A limit of the state would be exceeded.
    TooMany {
        /// The limited resource.
        what: String,
        /// The limit.
        limit: u64,
    },
    /// A node's command came from an incarnation that is no longer the current one.
    StaleIncarnation(NodeId),
    /// No member has this ID: it never joined, or it was removed.
    UnknownNode(NodeId),
    /// `InitCluster` on a cluster that has been initialised.
    AlreadyInitialised,
    /// A node of this name is a member already; names are how operators tell nodes apart.
    NodeNameTaken(String),
    /// The join token is invalid.
    JoinToken {
        /// The token ID.
        id: String,
        /// Why it is invalid.
        fault: InvalidJoinToken,
    },
    /// The command needs a higher cluster level; `guideway cluster finalize` raises it.
    LevelTooLow {
        /// The required cluster level.
        needed: u32,
        /// The current cluster level.
        level: u32,
    },
    /// A command in an atomic batch was refused.
    Together {
        /// Its zero-based index in the batch.
        place: usize,
        /// Why it was refused.
        refusal: Box<Refusal>,
    },
    /// A node's binary does not support the cluster level that is in force or requested.
    NodeTooOld {
        /// Name of the node.
        name: String,
        /// Version of its binary.
        version: String,
        /// The level that it lacks.
        needed: u32,
    },
    /// The upgrade cannot be finalized while the member of this name is down.
    NodeNotLive(String),
    /// The revision of this number does not await confirmation.
    NotPending(u64),
}
