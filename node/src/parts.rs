//! Fault-injection hooks for the negative controls of tests.
//!
//! The places where the parts of a node meet. What stands there is the product; a negative control of the tests is another binary,
//! which puts something faulty there (`chaos-tests/mutant`).

use std::net::SocketAddr;
use std::sync::Arc;

use guideway_model::floating::Assignment;
use guideway_model::pin::PinKey;
use guideway_model::state::Applied;
use guideway_model::{Plan, Proposal};

/// What passes between the log, the API, the data plane and the cluster. By itself it changes nothing.
pub trait Parts: Send + Sync {
    /// What sessions need pins for, and need no more, on its way to the cluster.
    fn needs(&self, changes: Vec<(PinKey, Option<SocketAddr>)>) -> Vec<(PinKey, Option<SocketAddr>)> {
        changes
    }

    /// A compiled plan, on its way to the data plane.
    fn serve(&self, plan: Arc<Plan>) -> Arc<Plan> {
        plan
    }

    /// The floating addresses, on their way to the announcer.
    fn assignments(&self, assignments: Vec<Assignment>) -> Vec<Assignment> {
        assignments
    }

    /// The new process of an in-place upgrade has reached a step before the commit.
    fn upgrade_step(&self, _step: &str) {}

    /// Whether forwarded flows are sent to the other nodes.
    fn replicates_flows(&self) -> bool {
        true
    }

    /// An entry of the log, on its way to the state.
    fn entry(&self, proposal: Proposal) -> Proposal {
        proposal
    }

    /// What a read gives before the cluster has said how much there is to know, made of what this node has: nothing.
    fn unconfirmed(&self, _own: Applied) -> Option<Applied> {
        None
    }
}

/// The product.
#[derive(Clone, Copy, Debug)]
pub struct Product;

impl Parts for Product {}
