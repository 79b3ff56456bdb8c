//! The limits with `scope: Cluster`, as the workers use them. [`cluster_limits`](crate::core::cluster_limits) has the
//! protocol.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::Waker;

use arc_swap::ArcSwap;
use guideway_plan::plan::{LimitScope, Listener, PoolId, Route};
use guideway_plan::{NodeId, Plan};

use crate::core::close_reason::CloseReason;
use crate::core::cluster_limits::{
    ALL_CLIENTS, Admission, Coordinator, LimitKey, SharedLimit, Wait, definitions, has_definitions,
};
use crate::core::time::Micros;
use crate::state::Shared;
use crate::state::schedulers::{Schedulers, SharedScheduler};

/// This node's part in the cluster-wide limits. Workers lock the coordinator only to look a limit up.
#[derive(Debug)]
pub(crate) struct ClusterState {
    coordinator: Mutex<Coordinator>,
    /// Of the pools whose least connections counts the whole cluster.
    schedulers: Mutex<BTreeMap<PoolId, Arc<SharedScheduler>>>,
    /// The namespace of each pool, while there are limits.
    pub(crate) namespaces: ArcSwap<BTreeMap<PoolId, String>>,
    /// Wakes the task that exchanges reports.
    pub(crate) waker: OnceLock<Waker>,
}

/// The limits that a session passes in turn.
#[derive(Debug)]
pub(crate) struct LimitChain {
    links: Vec<Link>,
}

#[derive(Debug)]
struct Link {
    limit: SharedLimit,
    is_per_client: bool,
    reason: CloseReason,
}

/// A session's counts in a [`LimitChain`], released on drop.
#[derive(Debug)]
pub(crate) struct ClusterPermit {
    shared: Arc<Shared>,
    chain: Arc<LimitChain>,
    /// Masked to the client prefix.
    client: IpAddr,
    /// The sessions that may keep waiting at a limit that the cluster has reached.
    queue: u32,
    /// The limits that have admitted it.
    passed: usize,
    /// Set while it waits at the next.
    wait: Option<Wait>,
}

/// Whether a listener has anything to exchange with other nodes.
pub(crate) fn is_used_by(listener: &Listener) -> bool {
    has_definitions(listener) || listener.service.routes().into_iter().any(counts_cluster)
}

fn counts_cluster(route: &Route) -> bool {
    route.pool.balancing.scope == LimitScope::Cluster
}

impl ClusterState {
    pub(crate) fn new(node: NodeId) -> ClusterState {
        // The incarnation would not do: it outlasts an in-place upgrade.
        let process = RandomState::new().hash_one(node);
        ClusterState {
            coordinator: Mutex::new(Coordinator::new(node, process)),
            schedulers: Mutex::default(),
            namespaces: ArcSwap::default(),
            waker: OnceLock::new(),
        }
    }

    /// Defines the limits of a plan. The workers must get the plan only afterwards.
    pub(crate) fn adopt(&self, plan: &Plan, schedulers: &Schedulers) {
        let definitions = definitions(plan);
        let routes = || plan.listeners.iter().flat_map(|listener| listener.service.routes());
        let limited = routes().take_while(|_| !definitions.is_empty());
        let namespaces = limited.map(|route| (route.pool.id.clone(), route.namespace.clone()));
        self.namespaces.store(Arc::new(namespaces.collect()));
        self.coordinator().set_limits(definitions);
        let pools = routes().filter(|route| counts_cluster(route));
        let wanted = pools.map(|route| (route.pool.id.clone(), schedulers.of(&route.pool.id)));
        let mut known = self.schedulers();
        for (pool, scheduler) in std::mem::replace(&mut *known, wanted.collect()) {
            if !known.contains_key(&pool) {
                scheduler.lock().set_remote_sessions(&BTreeMap::new());
            }
        }
        drop(known);
        if self.is_used() {
            self.wake();
        }
    }

    /// Whether there is anything to exchange.
    pub(crate) fn is_used(&self) -> bool {
        let has_limits = self.coordinator().has_limits();
        has_limits || !self.schedulers().is_empty()
    }

    /// Those of `keys` that the plan has; `None` if it has none.
    pub(crate) fn chain(&self, keys: impl IntoIterator<Item = LimitKey>) -> Option<Arc<LimitChain>> {
        let links = keys.into_iter().filter_map(|key| {
            Some(Link {
                limit: self.coordinator().limit(&key)?,
                is_per_client: key.is_per_client(),
                reason: if key.is_rate() {
                    CloseReason::RateLimited
                } else {
                    CloseReason::ConnectionLimit
                },
            })
        });
        let links: Vec<Link> = links.collect();
        (!links.is_empty()).then(|| Arc::new(LimitChain { links }))
    }

    pub(crate) fn coordinator(&self) -> MutexGuard<'_, Coordinator> {
        self.coordinator.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn schedulers(&self) -> MutexGuard<'_, BTreeMap<PoolId, Arc<SharedScheduler>>> {
        self.schedulers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wake(&self) {
        if let Some(waker) = self.waker.get() {
            waker.wake_by_ref();
        }
    }
}

impl LimitChain {
    /// Admits or refuses a UDP flow, which cannot wait. Only rate limits apply to it, so it has nothing to release.
    pub(crate) fn admit_flow(&self, client: IpAddr, shared: &Shared, now: Micros) -> Result<(), CloseReason> {
        self.links.iter().try_for_each(|link| {
            let mut limit = link.limit.lock();
            let was_urgent = limit.is_urgent();
            let verdict = limit.enter_at_once(link.client(client), now);
            if limit.is_urgent() && !was_urgent {
                shared.guards.cluster.wake();
            }
            (verdict == Admission::Admitted).then_some(()).ok_or(link.reason)
        })
    }
}

impl Link {
    fn client(&self, client: IpAddr) -> IpAddr {
        if self.is_per_client { client } else { ALL_CLIENTS }
    }
}

impl ClusterPermit {
    /// Admits a connection, or makes it wait for a share.
    pub(crate) fn enter(
        chain: &Arc<LimitChain>,
        client: IpAddr,
        queue: u32,
        shared: &Arc<Shared>,
        now: Micros,
    ) -> Result<ClusterPermit, CloseReason> {
        let mut permit = ClusterPermit::new(chain, client, shared);
        permit.queue = queue;
        permit.advance(now)?;
        Ok(permit)
    }

    /// Counts a connection that was admitted elsewhere, beyond the limits if need be.
    pub(crate) fn readmit(chain: &Arc<LimitChain>, client: IpAddr, shared: &Arc<Shared>) -> ClusterPermit {
        let mut permit = ClusterPermit::new(chain, client, shared);
        for link in &chain.links {
            link.limit.lock().readmit(link.client(client), shared.clock.now());
        }
        permit.passed = chain.links.len();
        permit
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    /// Passes as many of the remaining limits as admit the connection now.
    pub(crate) fn advance(&mut self, now: Micros) -> Result<(), CloseReason> {
        while let Some(link) = self.chain.links.get(self.passed) {
            let (client, earlier) = (link.client(self.client), self.wait.take());
            let verdict = match earlier {
                Some(wait) => link.limit.lock().retry(client, wait, now),
                None => link.limit.lock().enter(client, self.queue, now),
            };
            match verdict {
                Admission::Admitted => self.passed += 1,
                Admission::Refused => return Err(link.reason),
                Admission::Waiting(wait) => {
                    self.wait = Some(wait);
                    if earlier.is_none() {
                        self.shared.metrics.cluster_waits.increment(1);
                        self.shared.guards.cluster.wake();
                    }
                    break;
                }
            }
        }
        Ok(())
    }

    fn new(chain: &Arc<LimitChain>, client: IpAddr, shared: &Arc<Shared>) -> ClusterPermit {
        ClusterPermit {
            shared: Arc::clone(shared),
            chain: Arc::clone(chain),
            client,
            queue: 0,
            passed: 0,
            wait: None,
        }
    }
}

impl Drop for ClusterPermit {
    fn drop(&mut self) {
        if let Some(link) = self.chain.links.get(self.passed).filter(|_| self.wait.is_some()) {
            link.limit.lock().cancel(link.client(self.client));
        }
        let mut is_awaited = false;
        for link in self.chain.links.iter().take(self.passed) {
            is_awaited |= link.limit.lock().leave(link.client(self.client));
        }
        if is_awaited {
            self.shared.workers.iter().for_each(|worker| worker.wake());
        }
    }
}
