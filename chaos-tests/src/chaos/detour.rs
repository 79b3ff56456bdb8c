//! The part of a [`Detour`](super::Detour) that leaves stale flow entries behind.

use serde_json::{Value, json};

use crate::crowd::Round;
use crate::mesh::{Mesh, wait_pinned, wait_settled};
use crate::{Cluster, manifest, wait};

/// About how many flows a detour closes, in about how many seconds. Nodes close in random order, so most of these flows keep their
/// entries on the nodes that they have left.
const CLOSED: usize = 20;
const PER_SECOND: usize = 60;

/// Drains an endpoint past its deadline while the flows go through `ways`, until some have another endpoint. Returns the Drain, which is
/// still closing, and what the flows have met.
///
/// # Panics
/// Flows have no answer, or the drain moves none.
pub fn close_some(cluster: &Cluster, mesh: &mut Mesh, ways: &[usize], endpoint: usize) -> (Value, Round) {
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

/// Cancels that Drain, and lets the flows that it has closed choose their next endpoint. Returns what the flows have met.
pub(super) fn cancel(cluster: &Cluster, mesh: &mut Mesh, ways: &[usize], drain: &Value) -> Round {
    let nodes: Vec<usize> = (0..cluster.size()).collect();
    cluster.api(0).delete(drain);
    wait_settled(cluster, &nodes);
    let round = mesh.ask_through(cluster, ways, None);
    wait_pinned(cluster, &nodes);
    wait_settled(cluster, &nodes);
    round
}
