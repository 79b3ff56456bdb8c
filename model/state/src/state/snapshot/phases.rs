//! Snapshot records for generations, pools and pins. Queued lists, draining endpoints and pin timeouts are derived from
//! the objects, and omitted.

use std::net::SocketAddr;
use std::sync::Arc;

use guideway_compiler::record::{Past, PoolHealth, PoolRecord, Ramp, WeightedList};
use guideway_maglev::{Target, Weighted};
use guideway_plan::node::{Incarnation, NodeId};
use guideway_plan::pin::{ClientPool, Holder, PoolNumber, compact};
use guideway_resources::kind::Kind;
use guideway_resources::meta::UnixMillis;
use guideway_resources::object::ObjectKey;
use guideway_resources::probe::CheckTarget;
use serde::{Deserialize, Serialize};

use super::{Record, Shift};
use crate::state::State;
use crate::state::generations::{Behind, Generations, Grace, Preparation, Ready};
use crate::state::pools::Pools;

/// Maximum holds per record.
const GROUPED_HOLDS: usize = 4096;

/// Record counts, to detect truncation.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Counts {
    pools: usize,
    holds: usize,
}

/// The generations, and the global state of pools and pins.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PhasesRecord {
    active: u64,
    prepared: Option<PreparationRecord>,
    graces: Vec<(u64, Grace)>,
    graces_dropped: u64,
    last_pool: PoolNumber,
    last_serial: u64,
    shed: u64,
    sequences: Vec<(NodeId, u64)>,
    /// Holders whose pins are orphans, and since when.
    lost: Vec<(NodeId, Incarnation, UnixMillis)>,
    /// Skipped nodes, each with the last generation for which it had committed its pins.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    behind: Vec<(NodeId, Incarnation, u64)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    client_pools: Vec<(PoolNumber, ClientPool)>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PreparationRecord {
    generation: u64,
    since: UnixMillis,
    ready: Vec<(NodeId, Ready)>,
}

/// One pool.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PoolRecordV2 {
    route: ObjectKey,
    number: PoolNumber,
    since: u64,
    active: Vec<(TargetRecord, u64)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    prepared: Option<Vec<(TargetRecord, u64)>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    past: Vec<PastRecord>,
    /// This and the following fields are the pool's health exclusions and flap damping state.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    out: Vec<CheckTarget>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    turns: Vec<UnixMillis>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    damped: Option<UnixMillis>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    masked: Vec<SocketAddr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ramp: Option<Ramp>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PastRecord {
    since: u64,
    through: u64,
    weighted: Vec<(TargetRecord, u64)>,
}

#[derive(Serialize, Deserialize)]
enum TargetRecord {
    Endpoint(SocketAddr),
    Reject(u16),
}

/// Some holds of one holder, in compact form.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HoldsRecord {
    node: NodeId,
    incarnation: Incarnation,
    holds: String,
}

impl PhasesRecord {
    pub(super) fn shift(&mut self, shift: Shift) {
        shift.apply(self.prepared.iter_mut().map(|prepared| &mut prepared.since));
        shift.apply(self.graces.iter_mut().map(|(_, grace)| &mut grace.lost));
        shift.apply(self.lost.iter_mut().map(|(_, _, lost)| lost));
    }
}

impl PoolRecordV2 {
    pub(super) fn shift(&mut self, shift: Shift) {
        shift.apply(self.turns.iter_mut().chain(&mut self.damped));
        shift.apply(self.ramp.iter_mut().flat_map(Ramp::times_mut));
    }
}

pub(super) fn counts(state: &State) -> Counts {
    Counts {
        pools: state.pools.records().len(),
        holds: state.pins.holds(),
    }
}

/// Lazily encodes the records of `state`.
pub(super) fn records(state: &State) -> impl Iterator<Item = Record> + Send + use<> {
    let phases = Record::Phases(phases(state));
    let pools = state.pools.records().clone().into_iter();
    let pools = pools.map(|(route, record)| Record::Pool(pool(route, &record)));
    let pins = state.pins.clone();
    let holders: Vec<Holder> = pins.holders().collect();
    let holds = holders.into_iter().flat_map(move |holder| {
        let pins = pins.clone();
        let mut last = None;
        std::iter::from_fn(move || {
            let rows = pins.rows(holder, last, GROUPED_HOLDS);
            last = Some(rows.last()?.0);
            let holds = compact::write_rows(&rows);
            let Holder { node, incarnation } = holder;
            Some(Record::Holds(HoldsRecord {
                node,
                incarnation,
                holds,
            }))
        })
    });
    std::iter::once(phases).chain(pools).chain(holds)
}

fn phases(state: &State) -> PhasesRecord {
    let generations = &state.generations;
    let (graces, behind) = (generations.graces(), generations.behind());
    let prepared = generations.prepared().map(|prepared| PreparationRecord {
        generation: prepared.generation,
        since: prepared.since,
        ready: prepared.ready.iter().map(|(node, ready)| (*node, *ready)).collect(),
    });
    let lost = state.pins.holders().filter_map(|holder| {
        let lost = state.pins.lost(holder)?;
        Some((holder.node, holder.incarnation, lost))
    });
    PhasesRecord {
        active: generations.active(),
        prepared,
        graces: graces.iter().map(|(generation, grace)| (*generation, *grace)).collect(),
        graces_dropped: generations.graces_dropped(),
        last_pool: state.pools.last_number(),
        last_serial: state.pins.last_serial(),
        shed: state.pins.shed(),
        sequences: state.pins.sequences().collect(),
        lost: lost.collect(),
        client_pools: Vec::from_iter(state.pins.client_pools().map(|(pool, record)| (pool, record.clone()))),
        behind: behind
            .iter()
            .map(|(node, behind)| (*node, behind.incarnation, behind.generation))
            .collect(),
    }
}

fn pool(route: ObjectKey, record: &PoolRecord) -> PoolRecordV2 {
    let past = record.past.iter().map(|past| PastRecord {
        since: past.since,
        through: past.through,
        weighted: write_list(&past.weighted),
    });
    PoolRecordV2 {
        route,
        number: record.number,
        since: record.since,
        active: write_list(&record.active),
        prepared: record.prepared.as_ref().map(write_list),
        past: past.collect(),
        out: record.health.out.iter().cloned().collect(),
        turns: record.health.turns.clone(),
        damped: record.health.damped,
        masked: record.health.masked.to_vec(),
        ramp: (record.health.ramp != Ramp::default()).then(|| record.health.ramp.clone()),
    }
}

fn write_list(list: &WeightedList) -> Vec<(TargetRecord, u64)> {
    let targets = list.iter().map(|weighted| {
        let target = match weighted.target {
            Target::Endpoint(address) => TargetRecord::Endpoint(address),
            Target::Reject(index) => TargetRecord::Reject(index),
        };
        (target, weighted.weight)
    });
    targets.collect()
}

fn read_list(list: Vec<(TargetRecord, u64)>) -> Result<WeightedList, String> {
    let targets = list.into_iter().map(|(target, weight)| {
        let target = match target {
            TargetRecord::Endpoint(address) => Target::Endpoint(address).canonical(),
            TargetRecord::Reject(index) => Target::Reject(index),
        };
        Weighted { target, weight }
    });
    let list: WeightedList = targets.collect();
    if list.is_sorted_by(|one, other| one.target < other.target) {
        Ok(list)
    } else {
        Err("the targets of a pool are out of order".to_owned())
    }
}

/// Collects this section's records while a snapshot is read.
#[derive(Default)]
pub(super) struct PhasesReader {
    phases: Option<PhasesRecord>,
    pools: Vec<PoolRecordV2>,
    holds: Vec<HoldsRecord>,
}

impl PhasesReader {
    pub(super) fn phases(&mut self, record: PhasesRecord) -> Result<(), String> {
        match self.phases.replace(record) {
            None => Ok(()),
            Some(_) => Err("a second generations record".to_owned()),
        }
    }

    pub(super) fn pool(&mut self, record: PoolRecordV2) {
        self.pools.push(record);
    }

    pub(super) fn holds(&mut self, record: HoldsRecord) {
        self.holds.push(record);
    }

    /// Restores generations, pools and pins. The rest of the state and its index must be complete.
    pub(super) fn finish(self, state: &mut State, counts: Counts) -> Result<(), String> {
        let phases = self.phases.ok_or("there are no generations")?;
        let routes = [Kind::TcpRoute, Kind::UdpRoute, Kind::TlsRoute];
        let routes: usize = routes
            .into_iter()
            .map(|kind| state.list(kind, None, None).count())
            .sum();
        if (self.pools.len(), routes) != (counts.pools, counts.pools) {
            let found = self.pools.len();
            let announced = counts.pools;
            return Err(format!(
                "the header announces {announced} pools, {found} were found, and {routes} routes"
            ));
        }
        state.pools = Pools::numbered_after(phases.last_pool);
        for pool in self.pools {
            read_pool(state, pool)?;
        }
        state.generations = read_generations(state, &phases);
        for record in self.holds {
            read_holds(state, record, phases.last_serial)?;
        }
        if state.pins.holds() != counts.holds {
            let found = state.pins.holds();
            return Err(format!(
                "the header announces {} holds, {found} were found",
                counts.holds
            ));
        }
        state.pins.restore(phases.last_serial, phases.shed, phases.sequences);
        for (pool, record) in phases.client_pools {
            state.pins.put_client_pool(pool, record);
        }
        for (node, incarnation, lost) in phases.lost {
            state.pins.orphan(Holder { node, incarnation }, lost);
        }
        Ok(())
    }
}

fn read_pool(state: &mut State, pool: PoolRecordV2) -> Result<(), String> {
    let route = pool.route;
    let desired = state.desired_pool_of(&route);
    let desired = desired.ok_or_else(|| format!("a pool of {route}, which is not in the snapshot"))?;
    let past = pool.past.into_iter().map(|past| {
        Ok(Past {
            since: past.since,
            through: past.through,
            weighted: read_list(past.weighted)?,
        })
    });
    let record = PoolRecord {
        number: pool.number,
        since: pool.since,
        active: read_list(pool.active)?,
        prepared: pool.prepared.map(read_list).transpose()?,
        waiting: None,
        past: past.collect::<Result<_, String>>()?,
        draining: Arc::clone(&desired.draining),
        idle_ms: desired.idle_ms,
        health: PoolHealth {
            out: pool.out.into_iter().collect(),
            turns: pool.turns,
            damped: pool.damped,
            masked: pool.masked.into(),
            ramp: pool.ramp.unwrap_or_default(),
            ..PoolHealth::default()
        },
    };
    if let Some(other) = state.pools.route_of(record.number) {
        return Err(format!("pool {} is that of {route} and of {other}", record.number.0));
    }
    state.update_pools(|pools, cx| pools.restore(cx, route, record, &desired));
    Ok(())
}

fn read_generations(state: &State, phases: &PhasesRecord) -> Generations {
    let prepared = phases.prepared.as_ref().map(|prepared| {
        let changed = state.pools.records().iter();
        let changed = changed.filter(|(_, record)| record.prepared.is_some());
        Preparation {
            generation: prepared.generation,
            since: prepared.since,
            pools: changed.map(|(route, _)| route.clone()).collect(),
            ready: prepared.ready.iter().copied().collect(),
        }
    });
    let behind = phases.behind.iter().map(|(node, incarnation, generation)| {
        let behind = Behind {
            incarnation: *incarnation,
            generation: *generation,
        };
        (*node, behind)
    });
    let graces = phases.graces.iter().copied().collect();
    Generations::restore(
        phases.active,
        prepared,
        (graces, phases.graces_dropped),
        behind.collect(),
    )
}

fn read_holds(state: &mut State, record: HoldsRecord, last_serial: u64) -> Result<(), String> {
    let HoldsRecord {
        node,
        incarnation,
        holds,
    } = record;
    let holder = Holder { node, incarnation };
    let rows = compact::read_rows(&holds).map_err(|error| error.to_string())?;
    for (key, endpoint, serial) in rows {
        if !state.pools.knows_endpoint(key.pool, endpoint) {
            return Err(format!("a pin to {endpoint}, which is not in pool {}", key.pool.0));
        }
        if serial > last_serial || state.pins.held(&key, holder).is_some() {
            return Err(format!("a pin of node {node} that appears twice, or too new"));
        }
        state.pins.put(key, endpoint, holder, serial);
    }
    Ok(())
}
