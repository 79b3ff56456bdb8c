//! Details of how a session's endpoint was selected.

use std::net::SocketAddr;

use guideway_plan::node::SocketKey;
use guideway_plan::plan::{EndpointPhase, Entry, Listener, ListenerService, Plan, Pool, Route, Why};
use guideway_plan::session::{SessionDetail, SessionRow, TablePosition};
use guideway_state::State;

use crate::resources::pins::pin_name;
use crate::resources::types::session::EndpointChoice;

/// Adds the table row and generation, and any override, to `status.choice`. The pin, affinity entry and Drain are
/// looked up in the current state, so they may be missing.
pub(super) fn add_details(
    choice: &mut EndpointChoice,
    state: &State,
    plan: Option<&Plan>,
    detail: &SessionDetail,
    reason: Why,
) {
    choice.generation = detail.place.map(|position| position.generation);
    let found = plan.and_then(|plan| pool_of(plan, &detail.row));
    match reason {
        Why::Table | Why::Leaving | Why::Redispatch => {
            choice.row = detail.place.map(|position| position.row);
            let drain = found
                .zip(plan)
                .zip(detail.place)
                .and_then(|(((_, pool), plan), position)| {
                    let drained = draining_endpoint(pool, position)
                        .filter(|_| u64::from(position.generation) == plan.generation)?;
                    Some(
                        state
                            .is_draining(detail.row.route_namespace(), drained)?
                            .metadata
                            .name
                            .clone(),
                    )
                });
            choice.drain = drain.filter(|_| reason == Why::Leaving);
        }
        Why::Pin | Why::Affinity => {
            let name = found.and_then(|(mut socket, pool)| {
                // On a port range, the key of a flow has the port that its client has dialed.
                if pool.key_kind(socket.protocol) == guideway_plan::plan::KeyKind::Flow {
                    socket.port = detail.local.map_or(socket.port, |local| local.port());
                }
                let flow = pool.flow_key(socket, detail.row.client);
                pin_name(pool.pin_key(flow))
            });
            if reason == Why::Pin {
                choice.pin = name;
            } else {
                choice.affinity_entry = name;
            }
        }
        Why::Grace
        | Why::Standby
        | Why::RoundRobin
        | Why::LeastConnections
        | Why::Datagram
        | Why::Replica
        | Why::ConnectionId => {}
    }
}

/// The row's endpoint, if it is draining.
fn draining_endpoint(pool: &Pool, position: TablePosition) -> Option<SocketAddr> {
    let entry = pool.table.owner(usize::try_from(position.row).ok()?)?;
    match pool.entries.get(usize::from(entry))? {
        Entry::Endpoint {
            address,
            standing: EndpointPhase::Draining | EndpointPhase::Closing,
            ..
        } => Some(*address),
        Entry::Endpoint { .. } | Entry::Reject { .. } => None,
    }
}

/// The pool for a session's listener and route.
fn pool_of<'a>(plan: &'a Plan, row: &SessionRow) -> Option<(SocketKey, &'a Pool)> {
    let carries = |route: &Route| row.route.split_once('/') == Some((&route.namespace, &route.name));
    let routes = plan.listeners.iter().flat_map(|listener| {
        let routes = routes_of(listener, row);
        routes.into_iter().map(|route| (listener.socket, route))
    });
    let mut found = routes.filter(|(_, route)| carries(route));
    found.next().map(|(socket, route)| (socket, &*route.pool))
}

fn routes_of<'a>(listener: &'a Listener, row: &SessionRow) -> Vec<&'a Route> {
    match &listener.service {
        ListenerService::Opaque(opaque) if opaque.name == *row.listener => opaque.route.iter().collect(),
        ListenerService::Opaque(_) => Vec::new(),
        ListenerService::Tls(port) => {
            let listeners = port.listeners.iter().filter(|listener| listener.name == *row.listener);
            let routes = listeners.flat_map(|listener| &listener.routes);
            routes.map(|(_, route)| route).collect()
        }
    }
}
