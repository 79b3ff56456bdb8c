//! Aggregates the live nodes' bind results for a listener.

use std::collections::{BTreeMap, BTreeSet};

use guideway_plan::Explanation;
use guideway_plan::member::NodeRecord;
use guideway_plan::node::{BindAddress, BindFailure, BindResult, SocketKey};
use guideway_resources::meta::ConditionStatus;

use crate::condition::enumerate;
use crate::floating_address::{PENDING, announced};
use crate::remedy::remedy;
use crate::view::StateView;

/// The live nodes' bind results for a set of socket groups.
#[derive(Clone, Debug, Default)]
pub(crate) struct Binds {
    live: usize,
    /// One sentence for each node and address that failed.
    failed: Vec<String>,
    /// The names of those nodes, by what they cannot do.
    failed_nodes: BTreeMap<String, BTreeSet<String>>,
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
            if let Some(BindResult::Failed(failure)) = node.binds.get(socket) {
                let verb = match failure.errno {
                    BindFailure::NOT_FORWARDED => "forward",
                    _ => "bind",
                };
                let what = format!("cannot {verb} port {}: {}", socket.port, failure.message);
                (self.failed_nodes.entry(what).or_default()).insert(node.facts.name.clone());
            }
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

    /// The failures, with one clause for all nodes that have the same; or else the addresses that no node has.
    pub(crate) fn explanation(&self) -> Option<Explanation> {
        if self.failed_nodes.is_empty() {
            let is_nonlocal = self.unannounceable.is_empty() && !self.nonlocal.is_empty();
            return is_nonlocal.then(|| self.explain_nonlocal());
        }
        let clauses = (self.failed_nodes.iter())
            .map(|(what, nodes)| format!("{} {what}", enumerate(&Vec::from_iter(nodes), ", ")));
        Some(Explanation::new(
            enumerate(&Vec::from_iter(clauses), "; "),
            remedy("PortNotBound"),
        ))
    }

    fn explain_nonlocal(&self) -> Explanation {
        Explanation::new(
            format!("no live node has the address {}", enumerate(&self.nonlocal, ", ")),
            "add it to an IPAddressPool, assign it to a node yourself, or correct spec.addresses",
        )
    }

    pub(crate) fn verdict(&self) -> Verdict {
        if !self.failed.is_empty() {
            Verdict::Failed(enumerate(&self.failed, "; "))
        } else if !self.unannounceable.is_empty() {
            Verdict::NotLocal(enumerate(&self.unannounceable, "; "))
        } else if !self.nonlocal.is_empty() {
            Verdict::NotLocal(self.explain_nonlocal().to_string())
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
