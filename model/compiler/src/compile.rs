//! The plan compiler.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::sync::Arc;

use guideway_maglev::TableSize;
use guideway_plan::node::{Protocol, SocketKey};
use guideway_plan::plan::{Listener, ListenerService, OpaqueListener, Plan, PoolId, Route, TlsListener, TlsPort};
use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::ObjectKey;
use guideway_resources::sealing::Sealer;
use guideway_status::{backend_tls, default_mode};

use crate::affected::Affected;
use crate::cache::{CompileCache, CompiledPool};
use crate::draft::{Draft, Drafts, Kept, Served};
use crate::flow_quota;
use crate::pool::PoolBuilder;
use crate::tables::{EAGER_ROUTES, SharedTables};
use crate::view::CompilerView;
use crate::workers::parallel_map;

/// CPU resources for a compilation. They do not affect the result.
#[derive(Clone, Copy)]
pub struct Means<'a> {
    /// Maximum number of threads that build tables.
    pub threads: NonZeroUsize,
    /// Called by each thread between parts of a table; see [`guideway_maglev::Table::build_with_pauses`].
    pub pause: &'a (dyn Fn() + Sync),
}

impl Means<'_> {
    /// Uses only the calling thread, and never pauses.
    pub const ALONE: Means<'static> = Means {
        threads: NonZeroUsize::MIN,
        pause: &|| (),
    };
}

/// The table size that `plan` was compiled with.
pub fn table_size(plan: &Plan) -> TableSize {
    plan.cache::<CompileCache>()
        .map_or(TableSize::DEFAULT, |cache| cache.size)
}

/// Compiles a plan with tables of `size`, reusing the unchanged parts of `previous`. Without a sealer, Secrets stay encrypted.
pub fn compile_sized(
    state: &dyn CompilerView,
    previous: Option<&Plan>,
    (means, sealer): (Means<'_>, Option<&dyn Sealer>),
    size: TableSize,
) -> Plan {
    let seed = state.seed();
    let remembered = previous.and_then(|plan| plan.cache::<CompileCache>().map(|cache| (plan, cache)));
    let usable = remembered.filter(|(plan, cache)| plan.seed == seed && cache.size == size);
    let affected = usable.map(|(_, cache)| cache.affected(state)).unwrap_or_default();
    let mut compilation = Compilation {
        state,
        means,
        sealer,
        before: usable.map(|(_, cache)| cache),
        affected,
        tables: SharedTables::new(
            size,
            seed,
            usable.map(|(_, cache)| cache.tables.clone()).unwrap_or_default(),
        ),
        now: CompileCache::of(state, size),
    };
    let reattached = usable.filter(|_| !compilation.affected.listeners);
    let before = usable.map_or(&[][..], |(plan, _)| &plan.listeners);
    let listeners = match reattached.and_then(|(_, cache)| cache.reattached(state)) {
        Some((sockets, routes)) => {
            compilation.affected.routes.extend(routes);
            let mut listeners = compilation.patch(before);
            compilation.redraft(&mut listeners, &sockets);
            listeners
        }
        None => compilation.listeners(before),
    };
    compilation.now.tables = compilation.tables.into_known(compilation.now.pools.len());
    let mut plan = Plan::new(state.active_generation(), seed, Vec::new());
    plan.prepared = state.prepared_generation();
    plan.listeners = listeners;
    plan.set_cache(compilation.now);
    plan
}

/// The plan that is being compiled.
struct Compilation<'a> {
    state: &'a dyn CompilerView,
    means: Means<'a>,
    sealer: Option<&'a dyn Sealer>,
    before: Option<&'a CompileCache>,
    affected: Affected,
    tables: SharedTables,
    now: CompileCache,
}

impl Compilation<'_> {
    /// Fast path for unchanged listeners: updates only the affected pools.
    fn patch(&mut self, before: &[Arc<Listener>]) -> Vec<Arc<Listener>> {
        let mut listeners = before.to_vec();
        if let Some(cache) = self.before {
            self.now.pools = cache.pools.clone();
            self.now.certificates = cache.certificates.clone();
            self.now.filters = cache.filters.clone();
        }
        // A route that serves no traffic has no pool to rebuild.
        let compiled = &self.now.pools;
        let affected = self
            .affected
            .routes
            .iter()
            .filter(|route| compiled.contains_key(*route));
        let mut rebuilt: BTreeSet<ObjectKey> = affected.cloned().collect();
        for route in &rebuilt {
            self.now.pools.remove(route);
        }
        rebuilt.retain(|route| !self.state.index().attachments_of(route).is_empty());
        self.build_pools(&rebuilt);
        if rebuilt.is_empty() {
            return listeners;
        }
        let names: BTreeSet<(&str, &str)> = rebuilt.iter().map(|key| (&*key.name, &*key.namespace)).collect();
        let is_named = |route: &Route| names.contains(&(&*route.name, &*route.namespace));
        for listener in &mut listeners {
            if listener.service.routes().into_iter().any(is_named) {
                self.renew(Arc::make_mut(listener), &rebuilt);
            }
        }
        listeners
    }

    /// Installs the rebuilt pools in a listener's routes.
    fn renew(&self, listener: &mut Listener, rebuilt: &BTreeSet<ObjectKey>) {
        let protocol = listener.socket.protocol;
        let renewed = |kind: Kind, route: &Route| {
            let key = Name::new(&route.namespace, &route.name).key(kind);
            let compiled = self.now.pools.get(&key).filter(|_| rebuilt.contains(&key));
            compiled
                .filter(|compiled| !Arc::ptr_eq(&compiled.pool, &route.pool))
                .map(|compiled| Arc::clone(&compiled.pool))
        };
        match &mut listener.service {
            ListenerService::Opaque(OpaqueListener { route: Some(route), .. }) => {
                let kind = match protocol {
                    Protocol::Tcp => Kind::TcpRoute,
                    Protocol::Udp => Kind::UdpRoute,
                };
                if let Some(pool) = renewed(kind, route) {
                    route.pool = pool;
                }
            }
            ListenerService::Opaque(OpaqueListener { route: None, .. }) => {}
            ListenerService::Tls(port) => {
                let mut routes = port.listeners.iter().flat_map(|listener| &listener.routes);
                if routes.all(|(_, route)| renewed(self.kind_on_tls_port(route), route).is_none()) {
                    return;
                }
                let routes = Arc::make_mut(port).listeners.iter_mut();
                for (_, route) in routes.flat_map(|listener| &mut listener.routes) {
                    if let Some(pool) = renewed(self.kind_on_tls_port(route), route) {
                        route.pool = pool;
                    }
                }
            }
        }
    }

    /// A TCPRoute and a TLSRoute may have the same name; the uid in the pool tells them apart.
    fn kind_on_tls_port(&self, route: &Route) -> Kind {
        let key = Name::new(&route.namespace, &route.name).key(Kind::TcpRoute);
        let compiled = self.before.and_then(|cache| cache.pools.get(&key));
        if compiled.is_some_and(|compiled| compiled.pool.id == route.pool.id) {
            Kind::TcpRoute
        } else {
            Kind::TlsRoute
        }
    }

    fn kept(&self) -> Kept<'_> {
        self.before.map_or_else(Kept::default, |cache| Kept {
            certificates: Some(&cache.certificates),
            filters: Some(&cache.filters),
        })
    }

    /// Rebuilds the listeners of some socket groups.
    fn redraft(&mut self, listeners: &mut [Arc<Listener>], sockets: &BTreeSet<SocketKey>) {
        let all = &self.state.index().claims;
        let claims = sockets
            .iter()
            .flat_map(|socket| all.of(socket).map(move |claim| (socket, claim)));
        let drafts = Drafts::of(self.state, claims, self.kept(), self.sealer).listeners;
        let routes = drafts.iter().flat_map(|draft| draft.served.routes());
        let missing = routes.filter(|route| !self.now.pools.contains_key(*route));
        self.build_pools(&missing.cloned().collect());
        for draft in drafts {
            if let Ok(index) = listeners.binary_search_by(|listener| listener.socket.cmp(&draft.socket)) {
                listeners[index] = Arc::new(self.finish(draft, Some(&listeners[index])));
            }
        }
    }

    /// Rebuilds all listeners. Those that turn out unchanged stay shared with the previous plan.
    fn listeners(&mut self, before: &[Arc<Listener>]) -> Vec<Arc<Listener>> {
        let mut drafts = Drafts::of(self.state, self.state.index().claims.iter(), self.kept(), self.sealer);
        flow_quota::enforce(self.state, &mut drafts.listeners);
        self.now.certificates = drafts.certificates;
        self.now.filters = drafts.filters;
        let routes = drafts.listeners.iter().flat_map(|draft| draft.served.routes());
        let routes: BTreeSet<ObjectKey> = routes.cloned().collect();
        self.build_pools(&routes);
        let listeners = drafts.listeners.into_iter().map(|draft| {
            let index = before.binary_search_by(|listener| listener.socket.cmp(&draft.socket));
            let before = index.ok().and_then(|index| before.get(index));
            let listener = self.finish(draft, before.map(Arc::as_ref));
            (before.filter(|before| ***before == listener)).map_or_else(|| Arc::new(listener), Arc::clone)
        });
        listeners.collect()
    }

    fn finish(&self, draft: Draft, before: Option<&Listener>) -> Listener {
        let service = match draft.served {
            Served::Opaque { name, settings, route } => ListenerService::Opaque(OpaqueListener {
                name,
                settings,
                route: route.and_then(|route| self.route(&route)),
            }),
            Served::Tls(listeners) => {
                let listeners = listeners.into_iter().map(|listener| TlsListener {
                    name: listener.name,
                    hostname: listener.hostname,
                    settings: listener.settings,
                    handling: listener.handling,
                    routes: listener
                        .routes
                        .into_iter()
                        .filter_map(|(pattern, route)| Some((pattern, self.route(&route)?)))
                        .collect(),
                });
                let port = TlsPort {
                    listeners: listeners.collect(),
                };
                match before.map(|before| &before.service) {
                    Some(ListenerService::Tls(before)) if **before == port => ListenerService::Tls(Arc::clone(before)),
                    _ => ListenerService::Tls(Arc::new(port)),
                }
            }
        };
        Listener {
            socket: draft.socket,
            service,
        }
    }

    fn route(&self, key: &ObjectKey) -> Option<Route> {
        // A route that is attached to many listeners has one pool.
        let compiled = self.now.pools.get(key)?;
        Some(Route {
            namespace: key.namespace.clone(),
            name: key.name.clone(),
            pool: Arc::clone(&compiled.pool),
        })
    }

    /// Builds the missing pools of `routes`.
    fn build_pools(&mut self, routes: &BTreeSet<ObjectKey>) {
        let mut stale = Vec::new();
        for key in routes {
            let originates_tls = backend_tls::originates_tls(self.state, key);
            let before = self.before.and_then(|cache| cache.pools.get(key));
            match before
                .filter(|compiled| compiled.originates_tls == originates_tls && !self.affected.routes.contains(key))
                .filter(|compiled| compiled.default_mode == default_mode::of_route(self.state, key))
            {
                Some(compiled) => {
                    self.now.pools.insert(key.clone(), compiled.clone());
                }
                None => stale.push((key, originates_tls)),
            }
        }
        let compiled = parallel_map(self.means.threads, &stale, |(key, originates_tls)| {
            self.build_pool(key, *originates_tls)
        });
        for ((key, _), compiled) in stale.into_iter().zip(compiled) {
            if let Some(compiled) = compiled {
                self.now.pools.insert(key.clone(), compiled);
            }
        }
    }

    fn build_pool(&self, key: &ObjectKey, originates_tls: bool) -> Option<CompiledPool> {
        let before = self.before.and_then(|cache| cache.pools.get(key));
        let route = self.state.route(key)?;
        let id = PoolId {
            route: route.metadata.uid.clone(),
            rule: 0,
        };
        let builder = PoolBuilder {
            state: self.state,
            tables: &self.tables,
            is_eager: self.state.pool_records().len() <= EAGER_ROUTES,
            originates_tls,
            before,
            sealer: self.sealer,
            pause: self.means.pause,
        };
        builder.build_pool(&route, key, id)
    }
}
