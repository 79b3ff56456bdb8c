//! Delegates to [`Pools`].

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_compiler::desired::{DesiredPool, desired_pool};
use guideway_compiler::record::{PoolRecord, names};
use guideway_resources::level;
use guideway_resources::object::ObjectKey;
use guideway_status::backend_tls::originates_tls;
use guideway_status::view::StateView;
use imbl::{OrdMap, OrdSet};

use crate::state::State;
use crate::state::pools::{Context, Pools};

impl State {
    /// Whether an endpoint gets new sessions in a route's desired state. The active table may lag.
    pub fn takes_sessions(&self, route: &ObjectKey, endpoint: SocketAddr) -> bool {
        self.pool(route).is_some_and(|record| {
            let is_masked = record.health.masked.binary_search(&endpoint).is_ok();
            names(record.wanted(), endpoint) && !is_masked
        })
    }

    /// Whether both states have the same pools. O(1), with possible false negatives.
    pub fn has_pools_of(&self, other: &State) -> bool {
        self.pools.records().ptr_eq(other.pools.records())
    }

    /// The routes whose pool differs from that in `other`, or exists in only one. It skips what the states share.
    pub fn routes_with_other_pools<'a>(&'a self, other: &'a State) -> impl Iterator<Item = &'a ObjectKey> {
        use imbl::ordmap::DiffItem;
        (other.pools.records().diff(self.pools.records())).map(|difference| match difference {
            DiffItem::Add(route, _) | DiffItem::Remove(route, _) | DiffItem::Update { new: (route, _), .. } => route,
        })
    }

    /// Whether [`State::closing_endpoints`] is the same in `other`. It skips what the states share.
    pub fn has_closing_endpoints_of(&self, other: &State) -> bool {
        self.routes_with_other_pools(other).all(|route| {
            let [own, others] = [self, other].map(|state| state.pool(route).map(|pool| &pool.health.closing));
            own.into_iter()
                .flat_map(|all| all.iter())
                .eq(others.into_iter().flat_map(|all| all.iter()))
        })
    }

    /// The DOWN endpoints whose TCP sessions must be closed, each with the route's `namespace/name`.
    pub fn closing_endpoints(&self) -> BTreeSet<(String, SocketAddr)> {
        self.pools.closing_endpoints()
    }

    /// The pool of a route.
    pub(crate) fn pool(&self, route: &ObjectKey) -> Option<&PoolRecord> {
        self.pools.get(route)
    }

    pub(crate) fn pool_records(&self) -> &OrdMap<ObjectKey, Arc<PoolRecord>> {
        self.pools.records()
    }

    /// Routes whose pools retain earlier lists.
    pub(crate) fn pools_with_past(&self) -> &OrdSet<ObjectKey> {
        self.pools.with_past()
    }

    /// Reconciles the pools of `routes` with the objects. New lists are prepared or queued, except that a pool with no
    /// sessions to move changes at once.
    pub(in crate::state) fn reconcile_pools<'a>(&mut self, routes: impl IntoIterator<Item = &'a ObjectKey>) {
        for route in routes {
            let mut desired = self.desired_pool_of(route);
            // Quorums depend on the initial state of new health-check targets.
            if let Some(first) = desired.take_if(|desired| desired.has_quorum) {
                self.update_pools(|pools, cx| pools.watch(cx, route, &first));
                desired = self.desired_pool_of(route);
            }
            match desired {
                Some(mut desired) => {
                    let affinity = desired.client_affinity.take();
                    self.update_pools(|pools, cx| pools.reconcile_pool(cx, route, desired));
                    if let Some(record) = self.pools.get(route).filter(|_| self.level >= level::VERSIONED_PINS) {
                        self.pins
                            .set_client_pool(record.number, affinity.map(|affinity| affinity.eligible(record)));
                    }
                }
                None => {
                    self.update_pools(|pools, cx| pools.forget_pool(cx, route));
                    self.generations.forget_pool(route);
                }
            }
        }
    }

    /// The desired state of a route's pool; `None` if the route does not exist.
    pub(crate) fn desired_pool_of(&self, route: &ObjectKey) -> Option<DesiredPool> {
        let found = self.route(route)?;
        Some(desired_pool(self, &found, originates_tls(self, route)))
    }

    pub(in crate::state) fn update_pools(&mut self, update: impl FnOnce(&mut Pools, &mut Context<'_>)) {
        let mut cx = Context {
            now: self.time,
            level: self.level,
            generation: self.generations.active(),
            health: &mut self.health,
            pins: &mut self.pins,
        };
        update(&mut self.pools, &mut cx);
    }
}
