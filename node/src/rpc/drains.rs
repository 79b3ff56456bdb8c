//! A node's counts of the sessions that Drains wait for.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use guideway_dataplane::DataPlane;
use guideway_plan::node::Protocol;
use guideway_plan::session::SessionRow;

use super::{NamespaceCount, RpcResponse};
use crate::data_path::DataPath;

/// An answered session counts as idle after this long.
const IDLE: Duration = Duration::from_secs(1);

/// `None` if a worker or an old process timed out. `all` leaves out the UDP flows on addresses that this node no longer has: they only keep their pins
/// until they expire.
pub(super) fn count(
    data_path: &DataPath,
    data_plane: &DataPlane,
    endpoints: &[SocketAddr],
    within: &[(String, SocketAddr)],
) -> Option<RpcResponse> {
    let (state, forwarder) = (data_path.state(), &data_path.forwarding().forwarder);
    let mut answer = data_plane.count_at(endpoints);
    let is_draining = state.draining_nodes().any(|(node, _)| node == data_path.node());
    let mut old_rows = Vec::new();
    data_path
        .all_sessions(data_plane)
        .visit_old(|_, row| old_rows.push(row))
        .ok()?;
    for endpoint in old_rows.iter().filter_map(|row| row.endpoint) {
        answer.found.entry(endpoint).and_modify(|sessions| *sessions += 1);
    }
    let in_old_processes = old_rows.len() as u64;
    let (mut idle_at, mut idle) = (BTreeMap::new(), 0);
    let mut counts = vec![NamespaceCount::default(); within.len()];
    let positions = within.iter().enumerate();
    let positions = BTreeMap::from_iter(
        positions.map(|(position, (namespace, endpoint))| ((*endpoint, namespace.as_str()), position)),
    );
    if is_draining || answer.found.values().any(|sessions| *sessions > 0) {
        let mut count_idle = |row: SessionRow| {
            if let Some(position) = row
                .endpoint
                .and_then(|endpoint| positions.get(&(endpoint, row.route_namespace())).copied())
            {
                counts[position].sessions += 1;
                counts[position].idle += u64::from(row.is_answered && row.idle >= IDLE);
            }
            if let Some(endpoint) = row.endpoint.filter(|_| row.is_answered && row.idle >= IDLE) {
                idle += u64::from(is_draining && row.ends_with_node());
                if answer.found.contains_key(&endpoint) {
                    *idle_at.entry(endpoint).or_default() += 1;
                }
            }
        };
        data_plane.visit_sessions(&mut count_idle);
        old_rows.into_iter().for_each(count_idle);
    }
    // Between the loss of a node and the takeover of its flows nobody lists them, but they must keep a Drain waiting.
    let in_use = LazyCell::new(|| forwarder.endpoints_in_use());
    let orphaned = LazyCell::new(|| data_path.endpoints_of_orphaned_flows());
    for (count, (_, endpoint)) in counts.iter_mut().zip(within) {
        count.sessions = count.sessions.max(orphaned.contains(endpoint).into());
    }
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
        all: data_plane.stats().sessions.saturating_sub(flows as u64) + forwarder.session_count() + in_old_processes,
        at: at.collect(),
        idle_at: idle_at.into_iter().collect(),
        within: counts,
        idle: (idle > 0).then_some(idle),
    })
}
