//! A node's counts of the sessions that Drains wait for.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use guideway_dataplane::DataPlane;
use guideway_plan::node::Protocol;

use super::RpcResponse;
use crate::data_path::DataPath;

/// An answered session counts as idle after this long.
const IDLE: Duration = Duration::from_secs(1);

/// `None` if a worker timed out. `all` leaves out the UDP flows on addresses that this node no longer has: they only keep their pins
/// until they expire.
pub(super) fn count(data_path: &DataPath, data_plane: &DataPlane, endpoints: &[SocketAddr]) -> Option<RpcResponse> {
    let (state, forwarder) = (data_path.state(), &data_path.forwarding().forwarder);
    let answer = data_plane.count_at(endpoints);
    let is_draining = state.draining_nodes().any(|(node, _)| node == data_path.node());
    let (mut idle_at, mut idle) = (BTreeMap::new(), 0);
    if is_draining || answer.found.values().any(|sessions| *sessions > 0) {
        data_plane.visit_sessions(|row| {
            if let Some(endpoint) = row.endpoint.filter(|_| row.is_answered && row.idle >= IDLE) {
                idle += u64::from(is_draining && row.ends_with_node());
                if answer.found.contains_key(&endpoint) {
                    *idle_at.entry(endpoint).or_default() += 1;
                }
            }
        });
    }
    // Between the loss of a node and the takeover of its flows nobody lists them, but they must keep a Drain waiting.
    let in_use = LazyCell::new(|| forwarder.endpoints_in_use());
    let orphaned = LazyCell::new(|| data_path.endpoints_of_orphaned_flows());
    let at = answer.found.into_iter().map(|(endpoint, sessions)| match sessions {
        0 => (
            endpoint,
            (in_use.contains(&endpoint) || orphaned.contains(&endpoint)).into(),
        ),
        _ => (endpoint, sessions),
    });
    let stranded = data_plane.sessions_at(state.addresses_not_held_by(data_path.node()));
    let flows = (stranded.found.iter())
        .filter(|row| row.id.protocol == Protocol::Udp)
        .count();
    (answer.silent + stranded.silent == 0).then(|| RpcResponse::Count {
        all: data_plane.stats().sessions.saturating_sub(flows as u64) + forwarder.session_count(),
        at: at.collect(),
        idle_at: idle_at.into_iter().collect(),
        idle: (idle > 0).then_some(idle),
    })
}
