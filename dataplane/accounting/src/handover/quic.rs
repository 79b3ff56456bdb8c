//! The handover of a QUIC flow.
//!
//! The proxy keeps its socket and the session, because only it can route a datagram with a long header or a new connection ID. The kernel
//! forwards all others, and replicates the flow's source address and port.

use std::fmt::Debug;
use std::net::SocketAddr;

use guideway_plan::pin::PoolNumber;
use serde::{Deserialize, Serialize};

/// Identifies a QUIC flow on every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuicPath {
    /// The client's socket.
    pub client: SocketAddr,
    /// The address that the client sends to.
    pub listener: SocketAddr,
    /// The route's pool.
    pub pool: PoolNumber,
    /// The endpoint.
    pub endpoint: SocketAddr,
}

/// What the kernels of all nodes have forwarded for a flow: from the client, and from the endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    /// Payload bytes.
    pub bytes: [u64; 2],
    /// Datagrams.
    pub datagrams: [u64; 2],
}

/// The state of a [`KernelFlow`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KernelFlowState {
    /// This node carries it.
    Local(Traffic),
    /// The client has moved to another node, which counts the traffic.
    Remote(Traffic),
    /// It has timed out, or another node has closed or replaced it.
    Ended,
}

/// The kernel's part of a QUIC flow. Dropping it sends the client's datagrams to the proxy again, but leaves the flow for the next node or
/// process. No call blocks.
pub trait KernelFlow: Debug + Send {
    /// Reads the flow's counters.
    fn state(&self) -> KernelFlowState;
    /// Has the kernel forward the client's short-header packets that have one of these connection IDs, which are of one length. It may
    /// take only the first few.
    fn set_connection_ids(&mut self, ids: &[&[u8]]);
    /// Tells the kernel that the proxy has relayed a datagram of the client.
    fn keep_alive(&self);
    /// Ends the flow on all nodes, unless another node carries it.
    fn close(self: Box<Self>);
}
