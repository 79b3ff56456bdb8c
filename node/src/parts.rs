//! Fault-injection hooks for the negative controls of tests.
//!
//! The product uses the default methods, which change nothing. `chaos-tests/mutant` overrides them to inject bugs.

use std::net::SocketAddr;
use std::sync::Arc;

use guideway_plan::Plan;
use guideway_plan::floating::Assignment;
use guideway_plan::pin::PinKey;
use guideway_state::Proposal;
use guideway_state::state::Applied;

/// Hooks between the log, the API, the data plane and the cluster. The defaults change nothing.
pub trait Parts: Send + Sync {
    /// Filters changes to the desired pins before they are proposed.
    fn needs(&self, changes: Vec<(PinKey, Option<SocketAddr>)>) -> Vec<(PinKey, Option<SocketAddr>)> {
        changes
    }

    /// Filters a compiled plan before the data plane gets it.
    fn serve(&self, plan: Arc<Plan>) -> Arc<Plan> {
        plan
    }

    /// Filters the floating addresses before the announcer gets them.
    fn assignments(&self, assignments: Vec<Assignment>) -> Vec<Assignment> {
        assignments
    }

    /// The new process of an in-place upgrade has reached a step before the commit.
    fn upgrade_step(&self, _step: &str) {}

    /// Whether forwarded flows are sent to the other nodes.
    fn replicates_flows(&self) -> bool {
        true
    }

    /// Whether proxied UDP flows are sent to the other nodes.
    fn replicates_proxied_flows(&self) -> bool {
        true
    }

    /// Filters a log entry before it is applied.
    fn entry(&self, proposal: Proposal) -> Proposal {
        proposal
    }

    /// Returning a state serves a linearizable read from it, without confirmation by the leader.
    fn unconfirmed(&self, _own: Applied) -> Option<Applied> {
        None
    }
}

/// The production hooks, which change nothing.
#[derive(Clone, Copy, Debug)]
pub struct Product;

impl Parts for Product {}
