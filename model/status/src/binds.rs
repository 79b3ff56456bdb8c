//! Aggregates the live nodes' bind results for a listener.

use std::collections::BTreeSet;

use guideway_plan::member::NodeRecord;
use guideway_plan::node::{BindAddress, BindFailure, BindResult, SocketKey};
use guideway_resources::meta::ConditionStatus;

use crate::condition::enumerate;
use crate::floating_address::{PENDING, announced};
use crate::view::StateView;

/// The live nodes' bind results for a set of socket groups.
#[derive(Clone, Debug, Default)]
pub(crate) struct Binds {
    live: usize,
    /// One sentence for each node and address that failed.
    failed: Vec<String>,
    /// Addresses that no live node has.
    nonlocal: Vec<String>,
    /// Why floating addresses cannot be announced.
    unannounceable: Vec<String>,
    /// A floating address that no node announces yet.
    unannounced: Option<String>,
    /// Names of nodes that have not reported on every socket.
    pending: Vec<String>,
}

/// The aggregate bind status, worst first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// At least one live node cannot bind; says which, where and why.
    Failed(String),
    /// No live node has one of the addresses, so no client reaches it; says which.
    NotLocal(String),
    /// No bind has failed, but the nodes in the message have not reported yet.
    Pending(String),
    /// Every live node has bound them all.
    Bound,
}

impl Binds {
    /// Collects the live nodes' results for `sockets`. Nodes that are down or have never started are ignored, since
    /// they serve no traffic.
    pub(crate) fn of(state: &dyn StateView, sockets: &BTreeSet<SocketKey>) -> Binds {
        let mut binds = Binds::default();
        for (_, node) in state.serving_nodes().filter(|(_, node)| node.live) {
            binds.live += 1;
            binds.add_node(node, sockets);
        }
        for socket in sockets {
            let BindAddress::Exactly(address) = socket.address else {
                continue;
            };
            if state.is_announced(address) {
                let announced = announced(state, address);
                let message = format!("floating address {address}: {}", announced.message);
                if announced.reason == PENDING {
                    binds.unannounced = Some(message);
                } else if announced.status == ConditionStatus::False {
                    binds.unannounceable.push(message);
                }
            } else if state.is_on_no_node(address) {
                binds.nonlocal.push(address.to_string());
            }
        }
        binds
    }

    fn add_node(&mut self, node: &NodeRecord, sockets: &BTreeSet<SocketKey>) {
        let mut waits = false;
        for socket in sockets {
            match node.binds.get(socket) {
                Some(BindResult::Bound) => {}
                Some(BindResult::Failed(failure)) if failure.errno == BindFailure::NOT_FORWARDED => {
                    let (name, address) = (&node.facts.name, &failure.address);
                    self.failed
                        .push(format!("node {name:?} cannot forward {address}: {}", failure.message));
                }
                Some(BindResult::Failed(failure)) => self.failed.push(format!(
                    "node {:?} cannot bind {}: {} (errno {})",
                    node.facts.name, failure.address, failure.message, failure.errno
                )),
                None => waits = true,
            }
        }
        if waits {
            self.pending.push(format!("{:?}", node.facts.name));
        }
    }

    pub(crate) fn verdict(&self) -> Verdict {
        if !self.failed.is_empty() {
            Verdict::Failed(enumerate(&self.failed, "; "))
        } else if !self.unannounceable.is_empty() {
            Verdict::NotLocal(enumerate(&self.unannounceable, "; "))
        } else if !self.nonlocal.is_empty() {
            Verdict::NotLocal(format!(
                "no live node has the address {}; add it to an IPAddressPool, assign it to a node yourself, or correct spec.addresses",
                enumerate(&self.nonlocal, ", ")
            ))
        } else if !self.pending.is_empty() {
            Verdict::Pending(format!(
                "waiting for node {} to bind it",
                enumerate(&self.pending, ", ")
            ))
        } else if let Some(message) = &self.unannounced {
            Verdict::Pending(message.clone())
        } else if self.live == 0 {
            Verdict::Pending("no node is live".to_owned())
        } else {
            Verdict::Bound
        }
    }
}
