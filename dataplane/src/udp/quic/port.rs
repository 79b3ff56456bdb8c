//! The QUIC listeners that share a port, and their routes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use guideway_maglev::Seed;
use guideway_plan::node::SocketKey;
use guideway_plan::pin::PoolNumber;
use guideway_plan::plan::{ListenerName, OpaqueListener, Route, TlsListener, TlsPort, Unmatched};

use crate::listener::sni_router;
use crate::state::Shared;
use crate::udp::listener_socket::UdpListenerState;

/// A QUIC port under one plan.
#[derive(Debug)]
pub(in crate::udp) struct QuicPort {
    port: Arc<TlsPort>,
    socket: SocketKey,
    seed: Seed,
    /// Built on first use.
    routes: RefCell<BTreeMap<RouteKey, Rc<UdpListenerState>>>,
    /// The indexes of each pool's listeners, and of its route in them.
    pools: BTreeMap<PoolNumber, Vec<(usize, usize)>>,
}

/// A listener, and the pool of one of its routes.
type RouteKey = (ListenerName, Option<PoolNumber>);

impl QuicPort {
    /// Builds the state of `port`, or reuses `previous` if nothing has changed.
    pub(in crate::udp) fn of(
        socket: SocketKey,
        port: &Arc<TlsPort>,
        seed: Seed,
        previous: Option<&Rc<QuicPort>>,
    ) -> Rc<QuicPort> {
        if let Some(previous) = previous.filter(|previous| previous.seed == seed && Arc::ptr_eq(&previous.port, port)) {
            return Rc::clone(previous);
        }
        let mut pools = BTreeMap::<_, Vec<_>>::new();
        for (index, listener) in port.listeners.iter().enumerate() {
            for (route_index, (_, route)) in listener.routes.iter().enumerate() {
                pools.entry(route.pool.number).or_default().push((index, route_index));
            }
        }
        Rc::new(QuicPort {
            port: Arc::clone(port),
            socket,
            seed,
            routes: RefCell::default(),
            pools,
        })
    }

    /// The state for datagrams that have not been routed to a listener.
    pub(in crate::udp) fn unrouted(
        &self,
        shared: &Shared,
        previous: Option<&Rc<UdpListenerState>>,
    ) -> Rc<UdpListenerState> {
        let listener = OpaqueListener {
            name: ListenerName::clone(&sni_router::names(self.socket, &self.port).listener),
            settings: Arc::default(),
            route: None,
        };
        UdpListenerState::of(shared, (self.socket, true), &listener, self.seed, previous)
    }

    /// Whether the ACL of any listener allows a client.
    pub(super) fn admits(&self, client: IpAddr) -> bool {
        let mut filters = self
            .port
            .listeners
            .iter()
            .map(|listener| &listener.settings.guard.sources);
        filters.any(|filter| filter.as_ref().is_none_or(|filter| filter.admits(client)))
    }

    /// The route for a server name. The error has the listener that matches it, if any.
    pub(super) fn route_of_name(
        &self,
        shared: &Shared,
        name: Option<&str>,
    ) -> Result<Rc<UdpListenerState>, Option<Rc<UdpListenerState>>> {
        match self.port.find(name) {
            Ok((listener, route)) => Ok(self.cached(shared, listener, Some(route), None)),
            Err(Unmatched::Listener) => Err(None),
            Err(Unmatched::Route(index)) => {
                let listener = self.port.listeners.get(index);
                Err(listener.map(|listener| self.cached(shared, listener, None, None)))
            }
        }
    }

    /// The route with this pool: on the listener of `previous`, or else on the first one that matches `name`, or else on any.
    pub(in crate::udp) fn route_of_pool(
        &self,
        shared: &Shared,
        pool: PoolNumber,
        name: Option<&str>,
        previous: Option<&Rc<UdpListenerState>>,
    ) -> Option<Rc<UdpListenerState>> {
        let attached = self.pools.get(&pool)?.iter().filter_map(|(index, route_index)| {
            let listener = self.port.listeners.get(*index)?;
            Some((listener, &listener.routes.get(*route_index)?.1))
        });
        let (listener, route) = attached.min_by_key(|(listener, _)| {
            let is_previous = previous.is_some_and(|previous| *previous.base.counters.names.listener == listener.name);
            (!is_previous, !listener.hostname.matches(name))
        })?;
        Some(self.cached(shared, listener, Some(route), previous))
    }

    fn cached(
        &self,
        shared: &Shared,
        listener: &TlsListener,
        route: Option<&Route>,
        previous: Option<&Rc<UdpListenerState>>,
    ) -> Rc<UdpListenerState> {
        let build = || {
            let listener = OpaqueListener {
                name: listener.name.clone(),
                settings: Arc::clone(&listener.settings),
                route: route.cloned(),
            };
            UdpListenerState::of(shared, (self.socket, true), &listener, self.seed, previous)
        };
        let key = (listener.name.clone(), route.map(|route| route.pool.number));
        Rc::clone(self.routes.borrow_mut().entry(key).or_insert_with(build))
    }
}
