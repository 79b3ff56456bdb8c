//! Session IDs and PROXY protocol versions, as TCP and UDP share them.

use guideway_plan::node::Protocol;
use guideway_plan::plan::{ProxyOut, ProxyVersion};
use guideway_plan::session::{LocalSessionId, SessionId, SessionUid};
use guideway_plan::{Incarnation, NodeId};

use crate::core::proxy_protocol::Version;
use crate::core::slab::Key;
use crate::state::Shared;

/// The session ID as the API shows it.
pub(crate) fn session_name(shared: &Shared, local: LocalSessionId) -> String {
    let (node, incarnation) = shared.config.identity;
    let id = SessionId {
        node,
        incarnation,
        local,
    };
    id.to_string()
}

/// The session's ID in the cluster.
pub(crate) fn session_uid((node, incarnation): (NodeId, Incarnation), local: LocalSessionId) -> SessionUid {
    SessionId {
        node,
        incarnation,
        local,
    }
    .uid()
}

pub(crate) fn version(out: ProxyOut) -> Version {
    match out.version {
        ProxyVersion::V1 => Version::V1,
        ProxyVersion::V2 => Version::V2,
    }
}

/// The session ID within this incarnation of the node.
pub(crate) fn local_id(protocol: Protocol, worker_index: usize, key: Key) -> LocalSessionId {
    LocalSessionId {
        protocol,
        worker: u16::try_from(worker_index).unwrap_or(u16::MAX),
        index: key.index,
        generation: key.generation,
    }
}
