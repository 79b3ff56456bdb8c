//! The invariants of every run: one file each, citing its source.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use guideway_state::State;

use crate::cluster::Cluster;
use crate::manifests;

mod activation;
mod bounds;
mod equality;
mod flows;
mod generations;
mod rest;
mod verdicts;

/// An invariant violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The oracle's name, which is that of its file.
    pub oracle: &'static str,
    /// A description of the violation.
    pub found: String,
    /// When, in milliseconds since the run began.
    pub millis: u64,
}

/// The names of all oracles, as in [`Violation`].
pub const ORACLES: [&str; 7] = [
    "activation",
    "bounds",
    "equality",
    "flows",
    "generations",
    "rest",
    "verdicts",
];

/// The oracles of one run, with their state.
#[derive(Default)]
pub(crate) struct Oracles {
    bounds: bounds::Bounds,
    equality: equality::Equality,
    flows: flows::Flows,
    generations: generations::Generations,
    verdicts: verdicts::Verdicts,
}

impl Oracles {
    /// A datagram of a client reached an endpoint through a node.
    pub(crate) fn reached(
        &mut self,
        cluster: &Cluster<'_>,
        client: usize,
        node: usize,
        endpoint: SocketAddr,
    ) -> Result<(), Violation> {
        self.flows.reached(cluster, client, node, endpoint)
    }

    /// A client's datagram was dropped.
    pub(crate) fn dropped(&self, cluster: &Cluster<'_>, client: usize, node: usize) -> Result<(), Violation> {
        let found = cluster
            .can_serve(node)
            .then(|| format!("client {client} was dropped by node {node}, which has endpoints"));
        fail_if(cluster, "flows", found)
    }

    /// A node has closed a client's flow for a drain.
    pub(crate) fn closed(&mut self, client: usize, node: usize) {
        self.flows.closed(client, node);
    }

    /// A command was committed; `before` was the state until then.
    pub(crate) fn on_commit(&mut self, cluster: &Cluster<'_>, before: &State) -> Result<(), Violation> {
        self.flows.on_commit(cluster);
        self.verdicts.on_commit(cluster, before)?;
        let generations = |state: &State| (state.active_generation(), state.prepared_generation());
        if generations(before) != generations(&cluster.committed.state) {
            activation::check(cluster, &self.flows)?;
        }
        Ok(())
    }

    /// Called after each tick.
    pub(crate) fn tick(&mut self, cluster: &Cluster<'_>) -> Result<(), Violation> {
        self.flows.tick(cluster);
        self.verdicts.tick(cluster);
        self.generations.check(cluster)?;
        self.bounds.check(cluster)
    }

    /// Compares nodes that have the same applied index.
    pub(crate) fn compare(&mut self, cluster: &Cluster<'_>) -> Result<(), Violation> {
        self.equality.check_if_due(cluster)
    }

    /// An endpoint's drain has started or ended.
    pub(crate) fn drains(&mut self, endpoint: usize, millis: u64) {
        self.flows.unsettle(manifests::endpoint(endpoint), millis);
    }

    /// Called after the final quiescence period.
    pub(crate) fn check_quiescent(&self, cluster: &Cluster<'_>) -> Result<(), Violation> {
        equality::check(cluster)?;
        rest::check(cluster)
    }

    /// Counts of flow moves that a documented exception allows.
    pub(crate) fn exceptions(&self) -> BTreeMap<&'static str, u64> {
        self.flows.exceptions.clone()
    }
}

/// Turns an optional error message into a violation.
fn fail_if(cluster: &Cluster<'_>, oracle: &'static str, found: Option<String>) -> Result<(), Violation> {
    let millis = cluster.now.millis;
    found.map_or(Ok(()), |found| Err(Violation { oracle, found, millis }))
}
