//! What must hold in every run: one file for each invariant, with its source.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use guideway_model::State;

use crate::cluster::Cluster;
use crate::manifests;

mod activation;
mod bounds;
mod equality;
mod flows;
mod generations;
mod rest;
mod verdicts;

/// An invariant that does not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// Which: the name of its file.
    pub oracle: &'static str,
    /// What was found.
    pub found: String,
    /// When, in milliseconds since the run began.
    pub millis: u64,
}

/// Every oracle, by the name that [`Broken`] says.
pub const ORACLES: [&str; 7] = [
    "activation",
    "bounds",
    "equality",
    "flows",
    "generations",
    "rest",
    "verdicts",
];

/// The oracles of one run, with what they remember.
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
    ) -> Result<(), Broken> {
        self.flows.reached(cluster, client, node, endpoint)
    }

    /// A datagram of a client reached nobody.
    pub(crate) fn dropped(&self, cluster: &Cluster<'_>, client: usize, node: usize) -> Result<(), Broken> {
        let found = cluster
            .can_serve(node)
            .then(|| format!("client {client} reached nobody through node {node}, which has endpoints"));
        holds(cluster, "flows", found)
    }

    /// A node has closed a client's flow for a drain.
    pub(crate) fn closed(&mut self, client: usize, node: usize) {
        self.flows.closed(client, node);
    }

    /// A command was committed; `before` was the state until then.
    pub(crate) fn committed(&mut self, cluster: &Cluster<'_>, before: &State) -> Result<(), Broken> {
        self.flows.committed(cluster);
        self.verdicts.committed(cluster, before)?;
        let generations = |state: &State| (state.active_generation(), state.prepared_generation());
        if generations(before) != generations(&cluster.agreed.state) {
            activation::check(cluster, &self.flows)?;
        }
        Ok(())
    }

    /// Everything had its turn.
    pub(crate) fn turn(&mut self, cluster: &Cluster<'_>) -> Result<(), Broken> {
        self.flows.turn(cluster);
        self.verdicts.turn(cluster);
        self.generations.check(cluster)?;
        self.bounds.check(cluster)
    }

    /// Nodes that have applied as much are compared.
    pub(crate) fn compare(&mut self, cluster: &Cluster<'_>) -> Result<(), Broken> {
        self.equality.look(cluster)
    }

    /// An endpoint begins to be drained, or ends.
    pub(crate) fn drains(&mut self, endpoint: usize, millis: u64) {
        self.flows.unsettle(manifests::endpoint(endpoint), millis);
    }

    /// All faults are healed, and nobody has sent anything for long.
    pub(crate) fn at_rest(&self, cluster: &Cluster<'_>) -> Result<(), Broken> {
        equality::check(cluster)?;
        rest::check(cluster)
    }

    /// Flows that moved within the limits.
    pub(crate) fn exceptions(&self) -> BTreeMap<&'static str, u64> {
        self.flows.exceptions.clone()
    }
}

/// Says what is broken if `found` says so.
fn holds(cluster: &Cluster<'_>, oracle: &'static str, found: Option<String>) -> Result<(), Broken> {
    let millis = cluster.now.millis;
    found.map_or(Ok(()), |found| Err(Broken { oracle, found, millis }))
}
