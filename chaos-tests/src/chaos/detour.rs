//! The part of a [`Detour`](super::Detour) that leaves stale flow entries behind.

use serde_json::{Value, json};

use crate::mesh::{Mesh, wait_pinned, wait_settled};
use crate::workload::flow_group::Round;
use crate::{Cluster, manifest, wait};

/// The approximate number and rate of flows that a detour closes. Nodes close in random order, so most of these flows
/// keep stale entries on their previous nodes.
const CLOSED: usize = 20;
const PER_SECOND: usize = 60;

/// Drains an endpoint past its deadline while the flows go through the nodes `ways`, until some have moved. Returns the
/// Drain, which is still closing flows, and the probe results.
///
/// # Panics
/// If flows get no reply, or the drain moves none.
pub(super) fn close_some(cluster: &Cluster, mesh: &mut Mesh, ways: &[usize], endpoint: usize) -> (Value, Round) {
    let label = mesh.endpoints[endpoint].label().to_owned();
    let mut all = mesh.ask_through(cluster, ways, None);
    let flows = mesh.homes().filter(|(_, _, home)| *home == label).count();
    let mut drain = manifest::drain("detour", mesh.address(endpoint));
    drain["spec"]["deadline"] = json!("1s");
    drain["spec"]["atDeadline"] = json!("Close");
    drain["spec"]["pace"] = json!({"sessionsPerSecond": PER_SECOND});
    cluster.api(0).apply(&drain);
    wait::until("the drain has moved flows", || {
        all.add(mesh.ask_through(cluster, ways, None));
        let moved = all.moved.get(&label).copied().unwrap_or_default();
        (moved >= CLOSED.min(flows / 2))
            .then_some(())
            .ok_or_else(|| format!("{moved} of {flows}"))
    });
    (drain, all)
}

/// Cancels the Drain, and probes so that the closed flows select new endpoints.
pub(super) fn cancel(cluster: &Cluster, mesh: &mut Mesh, ways: &[usize], drain: &Value) -> Round {
    let nodes: Vec<usize> = (0..cluster.size()).collect();
    cluster.api(0).delete(drain);
    wait_settled(cluster, &nodes);
    let round = mesh.ask_through(cluster, ways, None);
    wait_pinned(cluster, &nodes);
    wait_settled(cluster, &nodes);
    round
}
