//! The data plane's configuration, compiled from the replicated state.

mod choice;
mod filter;
pub(crate) mod pool;
mod port_range;
mod tls;

use std::any::Any;
use std::collections::BTreeSet;
use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use guideway_maglev::{Seed, Table};
use guideway_resources::kind::Kind;
use guideway_resources::object::ObjectKey;
use serde::{Deserialize, Serialize};

use crate::node::SocketKey;

pub use self::choice::{Choice, KeyKind, NoChoice, Phase, Why};
pub use self::filter::PlanFilter;
pub use self::pool::{AffinityGroup, Balancing, EndpointPhase, Entry, Pool, PoolId, Standby, Upstream};
pub use self::tls::{BackendTls, HostPattern, Roots, Specificity, TlsHandling, TlsListener, TlsPort, Unmatched};
pub use guideway_resources::settings::{
    AcceptLimit, Affinity, AffinityKind, Algorithm, Amplification, BackendSettings, Certificate, ClientPrefix,
    ClientSettings, ClientTrust, ClusterGuard, DatagramBounds, GuardSettings, Keepalive, KernelRefusals, LimitScope,
    ProxyIn, ProxyOut, ProxyVersion, QuicSettings, Rate, Refusal, Replication, SourceFilter, TlsParameters,
    UdpSettings,
};

/// The data plane's complete, immutable configuration. Unchanged tables and listeners are shared with the previous
/// plan.
#[derive(Clone)]
pub struct Plan {
    /// Generation of the tables that are active.
    pub generation: u64,
    /// Generation of the tables that are prepared, if any are.
    pub prepared: Option<u64>,
    /// Key of the flow hash.
    pub seed: Seed,
    /// One per socket group, ordered by socket.
    pub listeners: Vec<Arc<Listener>>,
    /// The cache for incremental compilation. It does not affect the plan's behaviour.
    cache: Option<Arc<dyn Any + Send + Sync + RefUnwindSafe>>,
}

/// One socket group and its routing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The group of sockets.
    pub socket: SocketKey,
    /// How its sessions are routed.
    pub service: ListenerService,
}

/// How the sessions of a socket group are routed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListenerService {
    /// TCP and UDP: one listener owns the port, and one route gets all its traffic.
    Opaque(OpaqueListener),
    /// TLS, plain HTTP, and on a UDP socket QUIC: the SNI or the `Host` selects the listener and the route.
    Tls(Arc<TlsPort>),
}

/// A listener that relays sessions without inspecting them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpaqueListener {
    /// Identifies the listener in metric labels, the access log and the `Programmed` condition.
    pub name: ListenerName,
    /// The ClientTrafficPolicy settings.
    pub settings: Arc<ClientSettings>,
    /// The route that carries traffic; `None` closes each session with `no_route`, and drops datagrams.
    pub route: Option<Route>,
}

/// The qualified name of a listener in a Gateway or ListenerSet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ListenerName {
    /// Namespace of the Gateway or ListenerSet.
    pub namespace: String,
    /// Name of the Gateway or ListenerSet, the latter with `ListenerSet:` before it.
    pub gateway: String,
    /// Name of the listener in it.
    pub listener: String,
}

/// The route that carries a listener's traffic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// Namespace of the route.
    pub namespace: String,
    /// Name of the route.
    pub name: String,
    /// Its endpoints.
    pub pool: Arc<Pool>,
}

impl ListenerName {
    /// The name prefix that distinguishes a ListenerSet from a Gateway.
    pub(crate) const SET: &str = "ListenerSet:";

    /// The placeholder for a namespace, Gateway or listener name when several share a port.
    pub const SHARED: &str = "*";

    /// The name of a listener of a Gateway or ListenerSet.
    pub fn of(owner: &ObjectKey, listener: &str) -> ListenerName {
        ListenerName {
            namespace: owner.namespace.clone(),
            gateway: match owner.kind {
                Kind::ListenerSet => format!("{}{}", ListenerName::SET, owner.name),
                _ => owner.name.clone(),
            },
            listener: listener.to_owned(),
        }
    }

    /// The placeholder name for all listeners of a port.
    pub fn of_port(port: u16) -> String {
        format!("{}:{port}", ListenerName::SHARED)
    }

    /// The port, if this is the placeholder for a port that several Gateways or ListenerSets share.
    pub fn shared_port(&self) -> Option<u16> {
        let is_of_several = self.gateway == ListenerName::SHARED || self.namespace == ListenerName::SHARED;
        let port = self.listener.strip_prefix(ListenerName::SHARED)?.strip_prefix(':')?;
        port.parse().ok().filter(|_| is_of_several)
    }

    /// The Gateway or ListenerSet.
    pub fn owner(&self) -> ObjectKey {
        let (kind, name) = match self.gateway.strip_prefix(ListenerName::SET) {
            Some(name) => (Kind::ListenerSet, name),
            None => (Kind::Gateway, self.gateway.as_str()),
        };
        ObjectKey {
            kind,
            namespace: self.namespace.clone(),
            name: name.to_owned(),
        }
    }
}

impl Plan {
    /// A plan that was not compiled from a state. `listeners` must be ordered by socket.
    pub fn new(generation: u64, seed: Seed, listeners: Vec<Listener>) -> Plan {
        Plan {
            generation,
            prepared: None,
            seed,
            listeners: listeners.into_iter().map(Arc::new).collect(),
            cache: None,
        }
    }

    /// The listeners that are not pointer-equal to one in `other`: all changed ones, and possibly some unchanged. An
    /// endpoint change leaves other routes' listeners shared, and those are skipped without being read.
    pub fn unshared<'a>(&'a self, other: Option<&'a Plan>) -> impl Iterator<Item = &'a Listener> {
        self.unshared_arcs(other).map(Arc::as_ref)
    }

    fn unshared_arcs<'a>(&'a self, other: Option<&'a Plan>) -> impl Iterator<Item = &'a Arc<Listener>> {
        let mut others = other.into_iter().flat_map(|other| &other.listeners).peekable();
        let is_unshared = move |own: &&Arc<Listener>| {
            while let Some(other) = others.next_if(|other| Arc::ptr_eq(own, other) || other.socket <= own.socket) {
                if Arc::ptr_eq(own, other) {
                    return false;
                }
            }
            true
        };
        self.listeners.iter().filter(is_unshared)
    }

    /// The number of tables that were built for this plan and not reused from `previous`.
    pub fn tables_built(&self, previous: Option<&Plan>) -> usize {
        let before = previous.map(|previous| previous.tables(Some(self))).unwrap_or_default();
        self.tables(previous).difference(&before).count()
    }

    /// The plan without failover grace tables, so that every unknown key uses the active tables.
    pub fn without_past(mut self) -> Plan {
        for listener in self.listeners.iter_mut().map(Arc::make_mut) {
            listener.service.routes_mut().into_iter().for_each(Route::forget_past);
        }
        self
    }

    /// The distinct tables, by address, of the listeners that are not shared with `other`.
    fn tables(&self, other: Option<&Plan>) -> BTreeSet<*const Table> {
        let routes = self.unshared(other).flat_map(|listener| listener.service.routes());
        let tables = routes.flat_map(|route| route.pool.tables());
        tables.map(Arc::as_ptr).collect()
    }

    /// Attaches the compiler's cache, whose type this crate does not know.
    pub fn set_cache(&mut self, cache: impl Any + Send + Sync + RefUnwindSafe) {
        self.cache = Some(Arc::new(cache));
    }

    /// The compiler's cache; `None` if the plan was not compiled.
    pub fn cache<T: Any>(&self) -> Option<&T> {
        let cache: &dyn Any = self.cache.as_deref()?;
        cache.downcast_ref()
    }
}

impl OpaqueListener {
    /// Whether it answers HTTP requests with a redirect, in place of a route.
    pub fn redirects_to_https(&self) -> bool {
        self.route.is_none() && self.settings.redirects_to_https
    }
}

impl Route {
    fn forget_past(&mut self) {
        if !self.pool.past.is_empty() {
            Arc::make_mut(&mut self.pool).past.clear();
        }
    }
}

impl ListenerService {
    /// Whether one of its listeners answers HTTP requests with a redirect, in place of a route.
    pub fn redirects_to_https(&self, name: &ListenerName) -> bool {
        match self {
            ListenerService::Opaque(listener) => listener.redirects_to_https(),
            ListenerService::Tls(port) => {
                (port.listeners.iter()).any(|one| one.name == *name && one.redirects_to_https())
            }
        }
    }

    /// The Gateway API listeners that share this socket group.
    pub fn names(&self) -> impl Iterator<Item = &ListenerName> {
        let (opaque, tls) = match self {
            ListenerService::Opaque(opaque) => (Some(&opaque.name), [].as_slice()),
            ListenerService::Tls(port) => (None, port.listeners.as_slice()),
        };
        opaque.into_iter().chain(tls.iter().map(|tls| &tls.name))
    }

    /// All routes that serve traffic on this socket group.
    pub fn routes(&self) -> Vec<&Route> {
        match self {
            ListenerService::Opaque(listener) => listener.route.iter().collect(),
            ListenerService::Tls(port) => {
                let routes = port.listeners.iter().flat_map(|listener| &listener.routes);
                routes.map(|(_, route)| route).collect()
            }
        }
    }

    /// The same, each with the name of its listener.
    pub fn named_routes(&self) -> Vec<(&ListenerName, &Route)> {
        match self {
            ListenerService::Opaque(listener) => listener.route.iter().map(|route| (&listener.name, route)).collect(),
            ListenerService::Tls(port) => (port.listeners.iter())
                .flat_map(|listener| listener.routes.iter().map(|(_, route)| (&listener.name, route)))
                .collect(),
        }
    }

    /// All routes that serve traffic on this socket group, mutably.
    pub fn routes_mut(&mut self) -> Vec<&mut Route> {
        match self {
            ListenerService::Opaque(listener) => listener.route.iter_mut().collect(),
            ListenerService::Tls(port) => {
                let listeners = Arc::make_mut(port).listeners.iter_mut();
                let routes = listeners.flat_map(|listener| &mut listener.routes);
                routes.map(|(_, route)| route).collect()
            }
        }
    }
}

/// Equality ignores the compilation cache.
impl PartialEq for Plan {
    fn eq(&self, other: &Plan) -> bool {
        (self.generation, self.prepared) == (other.generation, other.prepared)
            && self.seed == other.seed
            && self.listeners == other.listeners
    }
}

impl Eq for Plan {}

impl fmt::Debug for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Plan")
            .field("generation", &self.generation)
            .field("prepared", &self.prepared)
            .field("listeners", &self.listeners)
            .finish_non_exhaustive()
    }
}
