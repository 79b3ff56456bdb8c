//! What a simulated node is composed of.

use std::net::SocketAddr;

use guideway_duties::pins::View;
use guideway_model::pin::PinKey;
use guideway_model::{Command, Incarnation, NodeId, Plan, Proposal, State};

/// The places where a node's cores are put together. What stands here is the product; [`mutants`](crate::mutants) put
/// something else in one place.
pub trait Parts: Sync {
    /// A compiled plan, on its way to the data plane.
    fn serve(&self, _node: NodeId, plan: Plan) -> Plan {
        plan
    }

    /// What the data plane needs, on its way to the pins.
    fn needs(&self, changes: Vec<(PinKey, Option<SocketAddr>)>) -> Vec<(PinKey, Option<SocketAddr>)> {
        changes
    }

    /// Whether the data plane looks for stale flow entries.
    fn detects_stale_flows(&self) -> bool {
        true
    }

    /// What a start of a node has to say of its pins, on its way to the log.
    fn pins(&self, _start: (NodeId, Incarnation), _view: &View, said: Option<Command>) -> Option<Command> {
        said
    }

    /// What a node finds of the health of endpoints, on its way to the log, whose state is `agreed`.
    fn health(&self, found: Command, _agreed: &State) -> Vec<Command> {
        vec![found]
    }

    /// An entry of the log, on its way to the state of a node.
    fn entry(&self, _node: NodeId, entry: &Proposal) -> Proposal {
        entry.clone()
    }

    /// What the leader ends because its time is over, on its way to the log.
    fn expiry(&self, ended: Option<Command>) -> Option<Command> {
        ended
    }
}

/// The product.
#[derive(Clone, Copy, Debug)]
pub struct Product;

impl Parts for Product {}
