//! Peer RPC: HTTP/2 over mutual TLS, with one connection per peer and direction.
//!
//! Every call is a `POST` to `/v1/<call>`. It carries the cluster ID and the target's node ID, so that a node that has
//! taken over another's address rejects it. Infrequent calls use JSON; log entries are sent in their stored encoding.
//! `channel` establishes connections, and `tls` verifies peers.
//!
//! [`Call::request_limit`] and [`Call::response_limit`] bound the sizes, each caller sets a timeout, and the constants
//! in `server` bound connections and streams. An oversized request gets 413; excess streams wait or are refused by
//! HTTP/2.

use std::time::Duration;

pub(crate) use self::channel::Listener;
pub(crate) use self::level::Levels;
pub(crate) use self::peers::{CallError, Peers, Target};
pub(crate) use self::server::{Reply, Service, serve};
pub(crate) use self::tls::{Dialer, PeerAcceptor};

pub(crate) mod addresses;
pub(crate) mod append;
pub(crate) mod authentication;
mod channel;
pub(crate) mod election;
mod handshake_limit;
mod level;
pub(crate) mod network;
mod peers;
pub(crate) mod reversion;
mod server;
pub(crate) mod snapshot;
mod sockets;
mod tls;

use crate::store::{CHUNK_LIMIT, record};

/// Size limits of application requests and responses.
pub(crate) const REQUEST_LIMIT: usize = 1 << 20;
pub(crate) const RESPONSE_LIMIT: usize = 32 << 20;

/// Interval and timeout of HTTP/2 keep-alive pings.
const KEEP_ALIVE: Duration = Duration::from_secs(1);

/// HTTP/2 flow-control windows: at least one chunk per stream, and several per connection.
const STREAM_WINDOW: u32 = 2 << 20;
const CONNECTION_WINDOW: u32 = 8 << 20;

const HEADER_CLUSTER: &str = "guideway-cluster";
const HEADER_TO: &str = "guideway-to";

/// The peer RPC methods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    /// Raft: entries and heartbeats.
    Append,
    /// Raft: a vote.
    Vote,
    /// Raft: whether a vote would be given.
    PreVote,
    /// Raft: a snapshot, as a stream of chunks.
    Snapshot,
    /// Raft: leadership is handed over.
    TransferLeader,
    /// A command for the leader.
    Propose,
    /// The index a linearizable read must wait for.
    ReadIndex,
    /// The stats of a node.
    Stats,
    /// An opaque application request.
    Ask,
    /// A new node's request to join.
    Join,
    /// Members and their keys.
    MemberList,
    /// Local admin: proposes a command.
    Submit,
    /// Local admin: removes a member.
    Remove,
    /// Local admin: rotates the node's key and certificate.
    Rotate,
    /// Local admin: previews a forced recovery.
    Loss,
    /// Local admin: makes this node the only member.
    Recover,
    /// Raises the cluster level; from a command on the node's machine.
    Finalize,
    /// The called member's copy of the cluster's shared keys.
    Keyring,
    /// Rotates the CA and the Secret encryption key; from a command on the node's machine.
    RotateKeys,
    /// Whether the node is alive, and its free space.
    Ping,
}

impl Call {
    const ALL: [Call; 20] = [
        Call::Append,
        Call::Vote,
        Call::PreVote,
        Call::Snapshot,
        Call::TransferLeader,
        Call::Propose,
        Call::ReadIndex,
        Call::Stats,
        Call::Ask,
        Call::Join,
        Call::MemberList,
        Call::Submit,
        Call::Remove,
        Call::Rotate,
        Call::Loss,
        Call::Recover,
        Call::Finalize,
        Call::Keyring,
        Call::RotateKeys,
        Call::Ping,
    ];

    /// Name in paths and metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Call::Append => "append",
            Call::Vote => "vote",
            Call::PreVote => "pre-vote",
            Call::Snapshot => "snapshot",
            Call::TransferLeader => "transfer-leader",
            Call::Propose => "propose",
            Call::ReadIndex => "read-index",
            Call::Stats => "figures",
            Call::Ask => "ask",
            Call::Join => "join",
            Call::MemberList => "roster",
            Call::Submit => "submit",
            Call::Remove => "remove",
            Call::Rotate => "rotate",
            Call::Loss => "loss",
            Call::Recover => "recover",
            Call::Finalize => "finalize",
            Call::Keyring => "keyring",
            Call::RotateKeys => "rotate-keys",
            Call::Ping => "ping",
        }
    }

    fn from_path(path: &str) -> Option<Call> {
        let name = path.strip_prefix("/v1/")?;
        Call::ALL.into_iter().find(|call| call.name() == name)
    }

    /// Maximum request size; for a snapshot, the maximum frame size.
    fn request_limit(self) -> usize {
        match self {
            // A batch may exceed its size limit by one entry of any size.
            Call::Append | Call::Propose | Call::Submit => record::BODY_LIMIT + (2 << 20),
            Call::Snapshot => CHUNK_LIMIT.max(64 << 10),
            Call::Ask => REQUEST_LIMIT,
            Call::Vote
            | Call::PreVote
            | Call::TransferLeader
            | Call::ReadIndex
            | Call::Stats
            | Call::Join
            | Call::MemberList
            | Call::Remove
            | Call::Rotate
            | Call::Loss
            | Call::Recover
            | Call::Finalize
            | Call::Keyring
            | Call::RotateKeys
            | Call::Ping => 64 << 10,
        }
    }

    /// Maximum response size.
    fn response_limit(self) -> usize {
        match self {
            Call::Ask => RESPONSE_LIMIT,
            Call::Append
            | Call::Vote
            | Call::PreVote
            | Call::Snapshot
            | Call::TransferLeader
            | Call::Propose
            | Call::ReadIndex
            | Call::Stats
            | Call::Join
            | Call::MemberList
            | Call::Submit
            | Call::Remove
            | Call::Rotate
            | Call::Loss
            | Call::Recover
            | Call::Finalize
            | Call::Keyring
            | Call::RotateKeys
            | Call::Ping => record::BODY_LIMIT + (1 << 20),
        }
    }
}
