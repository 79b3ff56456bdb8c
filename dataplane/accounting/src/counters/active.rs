//! Active sessions per listener and what each namespace holds, summed over all workers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};

use guideway_plan::Plan;
use guideway_plan::node::{BindAddress, Protocol, SocketKey};
use guideway_plan::plan::{ListenerName, ListenerService};

use crate::counters::Names;
use crate::traffic::lock;

type Counters = BTreeMap<(SocketKey, Arc<ListenerName>), Weak<AtomicI64>>;

/// The active sessions of each listener, over all workers.
#[derive(Debug, Default)]
pub struct FairShare {
    counters: Mutex<Counters>,
    /// The plan has more than one listener. A single one may have everything.
    pub is_enforced: AtomicBool,
    usages: Mutex<BTreeMap<String, Weak<NamespaceUsage>>>,
    namespaces: AtomicUsize,
}

/// The resource usage of one namespace on this node.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct NamespaceUsage {
    /// Active TCP sessions.
    pub connections: AtomicI64,
    /// Active UDP flows.
    pub flows: AtomicI64,
    /// Bytes in relay buffers.
    pub buffered_bytes: AtomicUsize,
    /// Leased splice pipes.
    pub pipes: AtomicUsize,
}

impl FairShare {
    /// How many namespaces the plan has sessions for.
    pub fn namespaces(&self) -> usize {
        self.namespaces.load(Ordering::Relaxed)
    }

    /// The usage of a namespace, the same for all workers and plans.
    pub(crate) fn usage(&self, namespace: &str) -> Arc<NamespaceUsage> {
        let mut usages = lock(&self.usages);
        let known = usages.entry(namespace.to_owned()).or_default();
        let usage = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&usage);
        usage
    }

    /// The counter of a listener, the same for all workers and plans.
    pub(crate) fn counter(&self, names: &Names) -> Arc<AtomicI64> {
        let mut counters = lock(&self.counters);
        let key = (names.listener_socket(), Arc::clone(&names.listener));
        let known = counters.entry(key).or_default();
        let counter = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&counter);
        counter
    }

    /// The proxied TCP connections of the listeners on each address.
    pub fn connections_by_address(&self) -> BTreeMap<IpAddr, u64> {
        let mut sums = BTreeMap::new();
        for ((socket, _), counter) in lock(&self.counters).iter() {
            if let (Protocol::Tcp, BindAddress::Exactly(address), Some(counter)) =
                (socket.protocol, socket.address, counter.upgrade())
            {
                *sums.entry(address).or_default() += u64::try_from(counter.load(Ordering::Relaxed)).unwrap_or(0);
            }
        }
        sums
    }

    /// Takes note of a new plan, and forgets the counters that nothing uses any more.
    pub fn adopt(&self, plan: &Plan) {
        self.adopt_change(None, plan);
    }

    /// [`FairShare::adopt`] for the successor of `before`. It reads the unchanged listeners only if a namespace may have come or gone.
    pub fn adopt_change(&self, before: Option<&Plan>, plan: &Plan) {
        let has_several = match plan.listeners.as_slice() {
            [only] => matches!(&only.service, ListenerService::Tls(port) if port.listeners.len() > 1),
            all => !all.is_empty(),
        };
        let is_alike = |before: &Plan| namespaces(before, Some(plan)) == namespaces(plan, Some(before));
        let namespaces = match before.is_some_and(is_alike) {
            true => self.namespaces(),
            false => namespaces(plan, None).len(),
        };
        self.namespaces.store(namespaces, Ordering::Relaxed);
        self.is_enforced.store(has_several || namespaces > 1, Ordering::Relaxed);
        lock(&self.usages).retain(|_, usage| usage.strong_count() > 0);
        lock(&self.counters).retain(|_, counter| counter.strong_count() > 0);
    }
}

/// The namespaces of the routes, and of the listeners without one. Listeners that `other` shares are skipped.
fn namespaces<'a>(plan: &'a Plan, other: Option<&'a Plan>) -> BTreeSet<&'a String> {
    let mut all = BTreeSet::new();
    for listener in plan.unshared(other) {
        match &listener.service {
            ListenerService::Opaque(opaque) => {
                all.insert(
                    opaque
                        .route
                        .as_ref()
                        .map_or(&opaque.name.namespace, |route| &route.namespace),
                );
            }
            ListenerService::Tls(port) => {
                for tls in &port.listeners {
                    all.extend(tls.routes.iter().map(|(_, route)| &route.namespace));
                    all.extend(tls.routes.is_empty().then_some(&tls.name.namespace));
                }
            }
        }
    }
    all
}
