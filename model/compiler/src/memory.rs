//! What one compilation leaves to the next.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_maglev::TableSize;
use guideway_plan::node::SocketKey;
use guideway_plan::plan::Pool;
use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::settings::Certificate;
use guideway_status::edges::Edges;
use guideway_status::host::HostKey;
use guideway_status::index::{AttachPoint, Claim, Drainer, Seniority, Verdicts};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use crate::draft::Filter;
use crate::record::PoolRecord;
use crate::tables::Known;
use crate::touched::Touched;
use crate::view::CompilerView;

/// The parts of the state that a plan was compiled from, and what was made of them. Everything is shared with the state;
/// what it costs are the versions of objects that the state itself has dropped since.
#[derive(Clone)]
pub(crate) struct Memory {
    pub(crate) size: TableSize,
    level: u32,
    /// By route.
    pub(crate) made: OrdMap<ObjectKey, Made>,
    pub(crate) tables: Known,
    /// By Secret.
    pub(crate) certificates: OrdMap<Name, Arc<Certificate>>,
    /// By ClientTrafficPolicy.
    pub(crate) filters: OrdMap<Name, Filter>,
    objects: OrdMap<ObjectKey, Object>,
    resolved: OrdMap<String, Arc<[IpAddr]>>,
    records: OrdMap<ObjectKey, Arc<PoolRecord>>,
    claims: Edges<SocketKey, Claim>,
    port_ranges: Verdicts,
    carried: Edges<(AttachPoint, HostKey), Seniority>,
    drained: Edges<SocketAddr, Drainer>,
}

/// A pool, and what it was built from besides objects.
#[derive(Clone)]
pub(crate) struct Made {
    pub(crate) pool: Arc<Pool>,
    /// Whether BackendTLSPolicies apply to its route.
    pub(crate) originates_tls: bool,
}

impl Memory {
    /// Remembers `state`, with nothing made of it yet.
    pub(crate) fn of(state: &dyn CompilerView, size: TableSize) -> Memory {
        Memory {
            size,
            level: state.level(),
            made: OrdMap::new(),
            tables: Known::new(),
            certificates: OrdMap::new(),
            filters: OrdMap::new(),
            objects: state.objects().clone(),
            resolved: state.all_resolved().clone(),
            records: state.pool_records().clone(),
            claims: state.index().claims.clone(),
            port_ranges: Arc::clone(&state.index().port_ranges.verdicts),
            carried: state.index().carried.clone(),
            drained: state.index().drained.clone(),
        }
    }

    /// Whether the same listeners are served by the same routes in `state`. May say no although they are.
    pub(crate) fn has_shape_of(&self, state: &dyn CompilerView) -> bool {
        self.claims.is_same(&state.index().claims) && self.carried.is_same(&state.index().carried)
    }

    /// What may be another one in `state`. Costs what differs, for a state that has grown out of the remembered one; any
    /// other state gives the right answer too.
    pub(crate) fn touched(&self, state: &dyn CompilerView) -> Touched {
        let mut touched = Touched::default();
        // The same objects mean something else at another cluster level.
        if self.level != state.level() {
            touched.listeners = true;
            touched.routes.extend(self.made.keys().cloned());
        }
        let mut may_regroup = false;
        touched.listeners |= self.port_ranges != state.index().port_ranges.verdicts;
        for difference in self.objects.diff(state.objects()) {
            let (old, new) = match difference {
                DiffItem::Add(_, new) => (None, Some(new)),
                DiffItem::Remove(_, old) => (Some(old), None),
                DiffItem::Update { old, new } => (Some(old.1), Some(new.1)),
            };
            touched.by_change(state, old, new);
            may_regroup |= old.or(new).is_some_and(decides_groups);
        }
        // A pool lists the other pools of its affinity group.
        if may_regroup && !touched.routes.is_empty() {
            let grouped = self.made.iter().filter(|(_, made)| made.pool.group.is_some());
            touched.routes.extend(grouped.map(|(route, _)| route.clone()));
        }
        for difference in self.resolved.diff(state.all_resolved()) {
            let (DiffItem::Add(hostname, _)
            | DiffItem::Remove(hostname, _)
            | DiffItem::Update { new: (hostname, _), .. }) = difference;
            touched.by_name(state, hostname);
        }
        for difference in self.records.diff(state.pool_records()) {
            let (DiffItem::Add(route, _) | DiffItem::Remove(route, _) | DiffItem::Update { new: (route, _), .. }) =
                difference;
            touched.routes.insert(route.clone());
        }
        for route in state.pools_with_past() {
            if !self.has_past_of(state, route) {
                touched.routes.insert(route.clone());
            }
        }
        for route in state.pools_in_preparation() {
            if !self.has_prepared_of(state, route) {
                touched.routes.insert(route.clone());
            }
        }
        for address in self.drained.differing(&state.index().drained) {
            touched.routes.extend(state.routes_of_endpoint(*address));
        }
        touched
    }

    /// Whether the pool of a route, whose record is the same, is prepared for the same generation: that is not in the record,
    /// and a state with another history may have another.
    fn has_prepared_of(&self, state: &dyn CompilerView, route: &ObjectKey) -> bool {
        let prepared = self.made.get(route).and_then(|made| made.pool.prepared.as_ref());
        prepared.is_none_or(|phase| Some(phase.generation) == state.prepared_generation())
    }

    /// Whether the pool of a route, whose record is the same, has the past phases that it should have by now: they end
    /// with time, and when another node is lost.
    fn has_past_of(&self, state: &dyn CompilerView, route: &ObjectKey) -> bool {
        let Some((made, record)) = self.made.get(route).zip(state.pool(route)) else {
            return true;
        };
        let phases = state.past_phases(record).into_iter();
        let made = made.pool.past.iter().map(|phase| phase.generation);
        phases.map(|(generation, _)| generation).eq(made)
    }
}

/// Whether an object has a say in which routes are in an affinity group.
fn decides_groups(object: &Object) -> bool {
    let kinds = [
        Kind::BackendTrafficPolicy,
        Kind::Service,
        Kind::Backend,
        Kind::ReferenceGrant,
    ];
    object.as_route().is_some() || kinds.contains(&object.kind())
}
