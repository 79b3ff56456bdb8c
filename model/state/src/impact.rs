//! The impact of a plan change on tables and active sessions.

mod deadlines;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::AddAssign;

use guideway_maglev::{Seed, Table, disruption};
use guideway_plan::node::{NodeId, Protocol, SocketKey};
use guideway_plan::plan::{EndpointPhase, Entry, KeyKind, Listener, ListenerName, Plan, Pool, PoolId, Route};
use guideway_plan::session::SessionRow;
use serde::{Deserialize, Serialize};

pub use self::deadlines::Deadlines;

/// The effect of a change on one active session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Effect {
    /// The session is unaffected.
    Stays,
    /// The session keeps its endpoint, and needs a pin.
    Pinned,
    /// The session moves to another endpoint.
    Moved,
    /// The session is closed.
    Closed,
    /// The session is closed at a Drain's deadline.
    ClosedAtDeadline,
}

/// Session counts by effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct EffectCounts {
    /// Unaffected sessions.
    pub stays: u64,
    /// Sessions that get a pin.
    pub pinned: u64,
    /// Sessions that move to another endpoint.
    pub moved: u64,
    /// Sessions that are closed.
    pub closed: u64,
    /// Sessions that are closed if still open at a Drain's deadline.
    pub closed_at_deadline: u64,
    /// TCP connections that are reset because their floating address leaves the node; in none of the other counts.
    pub reset: u64,
}

/// The impact of a change on the tables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Impact {
    /// Pools whose endpoint selection changes, ordered by route.
    pub pools: Vec<PoolImpact>,
    /// `namespace/name` of routes that no longer serve traffic.
    pub routes_gone: Vec<String>,
    /// Listeners that are not served any more.
    pub listeners_gone: Vec<ListenerName>,
}

/// The impact of a change on one pool. The fraction of moved rows is the share of clients that would move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PoolImpact {
    /// `namespace/name` of its route.
    pub route: String,
    /// Rows of the table.
    pub rows: u64,
    /// Rows that have another endpoint, or none, after the change.
    pub moved_rows: u64,
    /// Endpoints that are removed without draining.
    pub endpoints_gone: Vec<SocketAddr>,
    /// Endpoints that start draining.
    pub endpoints_draining: Vec<SocketAddr>,
}

/// Two plans, indexed to evaluate individual sessions.
pub struct Comparison<'a> {
    before: &'a Plan,
    after: &'a Plan,
    /// The old plan's socket and pool, by listener and route `namespace/name`. Unchanged listeners are left out.
    carried: BTreeMap<(&'a ListenerName, String), (SocketKey, &'a Pool)>,
    successors: Successors<'a>,
    deadlines: Option<(Deadlines, NodeId)>,
}

/// The pools and names of some listeners of the old plan, as the new plan has them.
struct Successors<'a> {
    pools: BTreeMap<&'a PoolId, &'a Pool>,
    listeners_gone: BTreeSet<&'a ListenerName>,
}

impl<'a> Successors<'a> {
    /// Searches the changed listeners of `after` first, and the others only while something is missing.
    fn find(old: &[&'a Listener], before: &'a Plan, after: &'a Plan) -> Successors<'a> {
        let mut missing = BTreeSet::from_iter(served_routes(old).map(|(_, _, route)| &route.pool.id));
        let mut listeners_gone = BTreeSet::from_iter(old.iter().flat_map(|listener| listener.service.names()));
        let mut pools = BTreeMap::new();
        for listener in (after.unshared(Some(before))).chain(after.listeners.iter().map(|listener| &**listener)) {
            if missing.is_empty() && listeners_gone.is_empty() {
                break;
            }
            for Route { pool, .. } in listener.service.routes() {
                if missing.remove(&pool.id) {
                    pools.insert(&pool.id, &**pool);
                }
            }
            for name in listener.service.names() {
                listeners_gone.remove(name);
            }
        }
        Successors { pools, listeners_gone }
    }
}

/// Compares the tables of two plans. Prepared tables count as active.
pub fn impact(before: &Plan, after: &Plan) -> Impact {
    // A listener that both plans share may still have a prepared table.
    let old = Vec::from_iter(before.unshared(before.prepared.is_none().then_some(after)));
    let successors = Successors::find(&old, before, after);
    let mut impact = Impact::default();
    let mut seen = BTreeSet::new();
    for (_, _, Route { namespace, name, pool }) in served_routes(&old) {
        let (route, pool) = (format!("{namespace}/{name}"), &**pool);
        if !seen.insert(&pool.id) {
            continue;
        }
        match successors.pools.get(&pool.id) {
            Some(other) if std::ptr::eq(pool, *other) && pool.prepared.is_none() => {}
            Some(other) => impact.pools.extend(pool_impact(route, pool, other)),
            None => impact.routes_gone.push(route),
        }
    }
    impact.pools.sort_by(|one, other| one.route.cmp(&other.route));
    impact.routes_gone.sort();
    impact.listeners_gone = successors.listeners_gone.into_iter().cloned().collect();
    impact
}

/// The number of rows that differ between the active table of `before` and the latest table of `after`.
pub fn moved_rows(before: &Pool, after: &Pool) -> u64 {
    let (old, new) = (&before.table, latest(after));
    // An unchanged pool shares its table with the previous plan, and may not even have computed its rows.
    if std::ptr::eq(&raw const **old, new) {
        return 0;
    }
    let rows = u64::try_from(old.size().rows()).unwrap_or(u64::MAX);
    match disruption(old, new) {
        Ok(disruption) => u64::try_from(disruption.moved).unwrap_or(rows),
        // Resizing a table moves nearly every row.
        Err(_) => rows,
    }
}

fn pool_impact(route: String, before: &Pool, after: &Pool) -> Option<PoolImpact> {
    let rows = u64::try_from(before.table.size().rows()).unwrap_or(u64::MAX);
    let moved_rows = moved_rows(before, after);
    let (mut gone, mut draining) = (Vec::new(), Vec::new());
    for (address, standing) in endpoints(before).filter(|(_, standing)| *standing != EndpointPhase::Leaving) {
        let now = after.entry(address).and_then(|entry| after.endpoint_phase(entry));
        match now {
            None | Some(EndpointPhase::Leaving) => gone.push(address),
            Some(EndpointPhase::Down | EndpointPhase::Standby) => {}
            Some(EndpointPhase::Draining | EndpointPhase::Closing) if standing == EndpointPhase::Ready => {
                draining.push(address)
            }
            Some(EndpointPhase::Draining | EndpointPhase::Closing | EndpointPhase::Ready) => {}
        }
    }
    gone.sort();
    draining.sort();
    let something = moved_rows > 0 || !gone.is_empty() || !draining.is_empty();
    something.then_some(PoolImpact {
        route,
        rows,
        moved_rows,
        endpoints_gone: gone,
        endpoints_draining: draining,
    })
}

/// The effect on an active session to `endpoint` that was accepted on `socket`. `after` is `None` if its route or
/// listener is gone.
///
/// | endpoint is now | connection | flow | client-IP affinity |
/// |---|---|---|---|
/// | ready | stays | stays, pinned if a table says otherwise | the same |
/// | draining | stays, maybe to a deadline | the same | stays; the client's next session goes elsewhere |
/// | gone, or down | stays | chosen anew | connections stay, flows are chosen anew |
/// | without its route or listener | stays | closed | connections stay, flows are closed |
pub fn effect(
    before: &Pool,
    after: Option<&Pool>,
    seed: Seed,
    socket: SocketKey,
    client: SocketAddr,
    endpoint: SocketAddr,
) -> Effect {
    let relayed = socket.protocol == Protocol::Tcp;
    let Some(after) = after else {
        // A connection has its own socket, but a UDP flow depends on the listener's.
        return if relayed { Effect::Stays } else { Effect::Closed };
    };
    let (was, kind) = (before.key_kind(socket.protocol), after.key_kind(socket.protocol));
    let hash = |pool: &Pool| pool.flow_key(socket, client).hash(seed);
    let standing = after.entry(endpoint).and_then(|entry| after.endpoint_phase(entry));
    match (standing, kind) {
        (Some(EndpointPhase::Standby), _) if !after.entry(endpoint).is_some_and(|entry| after.serves(entry)) => {
            if relayed {
                Effect::Closed
            } else {
                Effect::Moved
            }
        }
        (Some(EndpointPhase::Standby), KeyKind::Relayed) => Effect::Stays,
        (Some(EndpointPhase::Ready | EndpointPhase::Draining | EndpointPhase::Closing), KeyKind::Relayed)
        | (Some(EndpointPhase::Draining | EndpointPhase::Closing), KeyKind::Client) => Effect::Stays,
        // Affinity entries are created by each client's next session.
        (Some(EndpointPhase::Ready), KeyKind::Client) if was != KeyKind::Client => Effect::Stays,
        (Some(EndpointPhase::Draining | EndpointPhase::Closing), KeyKind::Flow)
        | (Some(EndpointPhase::Ready | EndpointPhase::Standby), KeyKind::Flow | KeyKind::Client) => {
            let had = before.needs_pin(was, hash(before), endpoint);
            if after.needs_pin(kind, hash(after), endpoint) && !had {
                Effect::Pinned
            } else {
                Effect::Stays
            }
        }
        (Some(EndpointPhase::Leaving | EndpointPhase::Down) | None, _) if relayed => Effect::Stays,
        (Some(EndpointPhase::Leaving | EndpointPhase::Down) | None, _) => match after.by_tables(hash(after)) {
            Ok(_) => Effect::Moved,
            Err(_) => Effect::Closed,
        },
    }
}

impl<'a> Comparison<'a> {
    /// Indexes two plans for comparison.
    pub fn new(before: &'a Plan, after: &'a Plan) -> Comparison<'a> {
        let (old, mut carried) = (Vec::from_iter(before.unshared(Some(after))), BTreeMap::new());
        for (socket, listener, route) in served_routes(&old) {
            let name = format!("{}/{}", route.namespace, route.name);
            carried
                .entry((listener, name))
                .or_insert_with(|| (socket, route.pool.as_ref()));
        }
        Comparison {
            before,
            after,
            carried,
            successors: Successors::find(&old, before, after),
            deadlines: None,
        }
    }

    /// Also applies Drain deadlines to the sessions of `node`.
    pub fn with_deadlines(mut self, deadlines: Deadlines, node: NodeId) -> Self {
        self.deadlines = Some((deadlines, node));
        self
    }

    /// The effect on an active session under the old plan. A session is unaffected if it has no endpoint yet, if its
    /// route was removed earlier, or if its listener does not change.
    pub fn effect(&self, row: &SessionRow) -> Effect {
        let closes = |(deadlines, node): &(Deadlines, NodeId)| deadlines.close(*node, row);
        match self.effect_of_plans(row) {
            Effect::Stays | Effect::Pinned if self.deadlines.as_ref().is_some_and(closes) => Effect::ClosedAtDeadline,
            effect => effect,
        }
    }

    fn effect_of_plans(&self, row: &SessionRow) -> Effect {
        let key = (row.listener.as_ref(), row.route.to_string());
        let Some(((socket, before), endpoint)) = self.carried.get(&key).zip(row.endpoint) else {
            return Effect::Stays;
        };
        let served = !self.successors.listeners_gone.contains(row.listener.as_ref());
        let after = self.successors.pools.get(&before.id).copied().filter(|_| served);
        effect(before, after, self.after.seed, *socket, row.client, endpoint)
    }

    /// Counts sessions by effect.
    pub fn count<'r>(&self, rows: impl IntoIterator<Item = &'r SessionRow>) -> EffectCounts {
        let mut counts = EffectCounts::default();
        for row in rows {
            counts.add(self.effect(row));
        }
        counts
    }

    /// The impact of the change on the tables.
    pub fn impact(&self) -> Impact {
        impact(self.before, self.after)
    }
}

impl EffectCounts {
    /// Counts one session.
    pub fn add(&mut self, effect: Effect) {
        let count = match effect {
            Effect::Stays => &mut self.stays,
            Effect::Pinned => &mut self.pinned,
            Effect::Moved => &mut self.moved,
            Effect::Closed => &mut self.closed,
            Effect::ClosedAtDeadline => &mut self.closed_at_deadline,
        };
        *count = count.saturating_add(1);
    }
}

impl AddAssign for EffectCounts {
    fn add_assign(&mut self, other: EffectCounts) {
        self.stays = self.stays.saturating_add(other.stays);
        self.pinned = self.pinned.saturating_add(other.pinned);
        self.moved = self.moved.saturating_add(other.moved);
        self.reset = self.reset.saturating_add(other.reset);
        self.closed = self.closed.saturating_add(other.closed);
        self.closed_at_deadline = self.closed_at_deadline.saturating_add(other.closed_at_deadline);
    }
}

/// The prepared table, or else the active one.
fn latest(pool: &Pool) -> &Table {
    pool.prepared.as_ref().map_or(&pool.table, |phase| &phase.table)
}

fn endpoints(pool: &Pool) -> impl Iterator<Item = (SocketAddr, EndpointPhase)> {
    pool.entries.iter().filter_map(|entry| match entry {
        Entry::Endpoint { address, standing, .. } => Some((*address, *standing)),
        Entry::Reject { .. } => None,
    })
}

/// Every route of every listener, with the listener's socket.
fn served_routes<'a>(listeners: &[&'a Listener]) -> impl Iterator<Item = (SocketKey, &'a ListenerName, &'a Route)> {
    listeners.iter().flat_map(|listener| {
        let found = listener.service.named_routes();
        found.into_iter().map(|(name, route)| (listener.socket, name, route))
    })
}

#[cfg(test)]
mod tests;
