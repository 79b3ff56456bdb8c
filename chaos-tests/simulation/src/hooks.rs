//! Fault-injection hooks of a simulated node.

use std::net::SocketAddr;

use guideway_duties::pins::View;
use guideway_plan::pin::PinKey;
use guideway_plan::{Incarnation, NodeId, Plan};
use guideway_state::{Command, Proposal, State};

/// Hooks between a node's cores. The defaults behave like the product; each of the [`mutants`](crate::mutants)
/// overrides one.
pub trait Hooks: Sync {
    /// Intercepts a compiled plan before the data plane gets it.
    fn serve(&self, _node: NodeId, plan: Plan) -> Plan {
        plan
    }

    /// Intercepts desired-pin changes before the reconciler gets them.
    fn needs(&self, changes: Vec<(PinKey, Option<SocketAddr>)>) -> Vec<(PinKey, Option<SocketAddr>)> {
        changes
    }

    /// Whether the data plane looks for stale flow entries.
    fn detects_stale_flows(&self) -> bool {
        true
    }

    /// Intercepts the pin reconciler's command before it is proposed.
    fn pins(&self, _start: (NodeId, Incarnation), _view: &View, pin_command: Option<Command>) -> Option<Command> {
        pin_command
    }

    /// Intercepts a health report before it is proposed.
    fn health(&self, report: Command, _agreed: &State) -> Vec<Command> {
        vec![report]
    }

    /// Intercepts a log entry before a node applies it.
    fn entry(&self, _node: NodeId, entry: &Proposal) -> Proposal {
        entry.clone()
    }

    /// Intercepts the leader's `Expire` command before it is proposed.
    fn expiry(&self, command: Option<Command>) -> Option<Command> {
        command
    }
}

/// The product's behaviour, with no injected bug.
#[derive(Clone, Copy, Debug)]
pub struct Product;

impl Hooks for Product {}
