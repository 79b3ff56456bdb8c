//! A node's part in a Rebalance: it counts a route's connections, and closes the idlest of them.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use guideway_dataplane::{CloseReason, DataPlane};
use guideway_duties::rebalance::{CloseOrder, Closes, NodeCount, ROUND, first_to_close};
use guideway_plan::Plan;
use guideway_plan::node::Protocol;
use guideway_plan::plan::ListenerName;
use guideway_plan::session::{LocalSessionId, SessionState};
use guideway_plan::traffic::{Key, RouteName, StatsQuery};
use guideway_resources::ObjectKey;
use guideway_resources::meta::Uid;
use tokio::time::{Instant, sleep_until};

use crate::data_path::DataPath;

/// A round's closes are spread over this many batches.
const BATCHES: u32 = 10;

/// `None` if a worker timed out.
pub(super) fn count(data_path: &DataPath, data_plane: &DataPlane, route: &ObjectKey) -> Option<NodeCount> {
    let name = RouteName {
        namespace: route.namespace.clone(),
        name: route.name.clone(),
        protocol: Protocol::Tcp,
    };
    let query = StatsQuery {
        keys: vec![Key::Route(name)],
        history: None,
    };
    let stats = data_plane.traffic_stats(&query).pop().flatten().unwrap_or_default();
    let closed_by_endpoints = stats.close_reasons.get(CloseReason::BackendFin.as_str());
    let closed_by_endpoints = closed_by_endpoints.copied().unwrap_or(0);
    // Close reasons have no rates, so this assumes that recent sessions end like all earlier ones.
    let closing_share = closed_by_endpoints as f64 / stats.sessions.max(1) as f64;
    let mut count = NodeCount {
        generation: data_path.plan()?.generation,
        errors: stats.errors + stats.retries,
        errors_per_minute: per_minute(stats.rates.errors),
        closed_by_endpoints,
        closed_by_endpoints_per_minute: per_minute(stats.rates.sessions * closing_share),
        ..NodeCount::default()
    };
    visit(data_path, data_plane, route, |endpoint, order, _| {
        count.add_ordered(endpoint, order)
    })?;
    Some(count)
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a rate is not negative, and the cast saturates"
)]
fn per_minute(per_second: f64) -> u64 {
    (per_second * 60.0).ceil() as u64
}

/// Closes connections evenly over one round, for as long as the Rebalance runs. Returns how many were closed.
pub(super) async fn close(data_path: DataPath, rebalance: &Uid, closes: Closes) -> u64 {
    let route = || {
        let state = data_path.state();
        let running = state
            .running_rebalances()
            .find(|running| running.metadata.uid == *rebalance);
        running.map(|running| running.route())
    };
    let (Some(key), handle, start) = (route(), data_path.clone(), Instant::now()) else {
        return 0;
    };
    let select = move |data_plane: &DataPlane| {
        let mut connections = Vec::new();
        visit(&handle, data_plane, &key, |endpoint, order, id| {
            if closes.contains_key(&endpoint) {
                connections.push((endpoint, order, id));
            }
        })?;
        Some(first_to_close(connections, closes))
    };
    let selected = data_path.block_on_sessions(select).await.flatten().unwrap_or_default();
    let size = selected.len().div_ceil(BATCHES as usize).max(1);
    let batches: Vec<Vec<LocalSessionId>> = selected.chunks(size).map(<[_]>::to_vec).collect();
    let interval = ROUND / u32::try_from(batches.len()).unwrap_or(BATCHES).max(1);
    let mut closed = 0;
    for (batch, index) in batches.into_iter().zip(0_u32..) {
        sleep_until(start + interval * index).await;
        if route().is_none() {
            break;
        }
        let close = move |data_plane: &DataPlane| data_plane.close_sessions(&batch, CloseReason::Rebalanced).found;
        closed += data_path.block_on_sessions(close).await.unwrap_or(0) as u64;
    }
    closed
}

/// Visits the endpoint, close order and ID of the route's established connections in every forwarding mode. `None` if a worker timed out.
fn visit(
    data_path: &DataPath,
    data_plane: &DataPlane,
    route: &ObjectKey,
    mut visitor: impl FnMut(SocketAddr, CloseOrder, LocalSessionId),
) -> Option<()> {
    let (state, plan) = (data_path.state(), data_path.plan()?);
    let listeners = state.get(route).map(|object| listeners_of(&plan, &object.meta().uid));
    let (listeners, name) = (
        listeners.unwrap_or_default(),
        format!("{}/{}", route.namespace, route.name),
    );
    let silent = data_plane.visit_sessions(|row| {
        if let Some(endpoint) = row.endpoint
            && row.id.protocol == Protocol::Tcp
            && row.state == SessionState::Established
            && *row.route == *name
            && listeners.contains(&*row.listener)
        {
            visitor(endpoint, CloseOrder::of(&row), row.id);
        }
    });
    (silent == 0).then_some(())
}

/// The listeners that serve a route. They tell a TCPRoute from a TLSRoute of the same name, and leave out the connections of former
/// listeners, whose clients could not reconnect.
fn listeners_of<'a>(plan: &'a Plan, route: &Uid) -> BTreeSet<&'a ListenerName> {
    let all = plan
        .listeners
        .iter()
        .flat_map(|listener| listener.service.named_routes());
    all.filter_map(|(name, served)| (served.pool.id.route == *route).then_some(name))
        .collect()
}
