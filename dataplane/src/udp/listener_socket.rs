//! UDP listener sockets.

use std::cell::OnceCell;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;

use guideway_accounting::DatagramCounters;
use guideway_maglev::Seed;
use guideway_plan::node::SocketKey;
use guideway_plan::pin::PoolNumber;
use guideway_plan::plan::{Entry, ListenerService, OpaqueListener};

use crate::core::flow::FlowSettings;
use crate::io::udp_socket;
use crate::listener::ListenerState;
use crate::state::Shared;
use crate::state::flows::counts::{FlowCounts, Limits};
use crate::udp::quic::port::QuicPort;
use crate::udp::retry::SharedRetryBuffer;
use crate::udp::send_queue::SendQueue;

/// A socket that clients send datagrams to, and that replies leave from.
#[derive(Debug)]
pub(super) struct ListenerSocket {
    pub(super) key: SocketKey,
    /// The bound address.
    pub(super) address: SocketAddr,
    pub(super) socket: OwnedFd,
    pub(super) send_queue: SendQueue,
    /// On a QUIC port it has no route, and counts the datagrams that match no listener.
    pub(super) listener_state: Rc<UdpListenerState>,
    pub(super) quic_port: Option<Rc<QuicPort>>,
    /// Whether only the ring watches it.
    pub(super) is_active: bool,
}

impl ListenerSocket {
    /// The values of `listener_state` and `quic_port` for a service, reusing the unchanged parts of `previous`.
    pub(super) fn routing(
        shared: &Shared,
        socket: SocketKey,
        service: &ListenerService,
        seed: Seed,
        previous: Option<&ListenerSocket>,
    ) -> (Rc<UdpListenerState>, Option<Rc<QuicPort>>) {
        let before = previous.map(|previous| &previous.listener_state);
        match service {
            ListenerService::Opaque(listener) => (
                UdpListenerState::of(shared, (socket, false), listener, seed, before),
                None,
            ),
            ListenerService::Tls(port) => {
                let port = QuicPort::of(
                    socket,
                    port,
                    seed,
                    previous.and_then(|previous| previous.quic_port.as_ref()),
                );
                (port.unrouted(shared, before), Some(port))
            }
        }
    }

    /// Whether its datagrams are routed by connection ID.
    #[inline]
    pub(super) fn reads_quic(&self) -> bool {
        self.quic_port.is_some() || self.listener_state.base.pool().is_some_and(|pool| pool.quic.is_some())
    }

    /// Call when [`ListenerSocket::reads_quic`] may have changed.
    pub(super) fn update_fragmentation(&self) {
        udp_socket::set_dont_fragment(&self.socket, self.address, self.reads_quic());
    }

    /// The state of the route with this pool, for an existing QUIC connection to `name`.
    pub(super) fn route_of_pool(
        &self,
        shared: &Shared,
        pool: PoolNumber,
        name: Option<&str>,
    ) -> Option<Rc<UdpListenerState>> {
        match &self.quic_port {
            Some(port) => port.route_of_pool(shared, pool, name, None),
            None => (self.listener_state.base.pool()?.number == pool).then(|| Rc::clone(&self.listener_state)),
        }
    }

    /// Whether the socket is bound to a wildcard address, so that each reply must set its source address.
    pub(super) fn is_wildcard(&self) -> bool {
        self.address.ip().is_unspecified()
    }
}

/// A UDP listener under one plan.
#[derive(Debug)]
pub(super) struct UdpListenerState {
    pub(super) base: Rc<ListenerState>,
    pub(super) datagrams: Rc<DatagramCounters>,
    pub(super) flow_counts: Arc<FlowCounts>,
    pub(super) limits: Limits,
    /// Whether the limit of the listener, and that of each client, is the node's default, at which an idle flow gives way.
    pub(super) evicts_at_limit: bool,
    pub(super) evicts_at_client_limit: bool,
    pub(super) retry_buffer: OnceCell<SharedRetryBuffer>,
}

impl UdpListenerState {
    /// Builds the state of `listener`, reusing the unchanged parts of `previous`.
    pub(super) fn of(
        shared: &Shared,
        (socket, is_quic): (SocketKey, bool),
        listener: &OpaqueListener,
        seed: Seed,
        previous: Option<&Rc<UdpListenerState>>,
    ) -> Rc<UdpListenerState> {
        let limits = Limits {
            flows: listener.settings.max_flows.unwrap_or(shared.config.udp_max_flows),
            per_client: listener
                .settings
                .max_flows_per_client
                .unwrap_or(shared.config.udp_max_flows_per_client),
            client: listener.settings.guard.client,
        };
        let base = ListenerState::of_protocol(
            (socket, is_quic),
            listener,
            seed,
            &shared.timeouts,
            previous.map(|previous| &previous.base),
        );
        if let Some(previous) = previous
            && Rc::ptr_eq(&previous.base, &base)
            && previous.limits == limits
        {
            return Rc::clone(previous);
        }
        let two_way = expects_replies(&base);
        let same_names = previous.filter(|previous| {
            Rc::ptr_eq(&previous.base.counters, &base.counters) && previous.datagrams.is_two_way() == two_way
        });
        let names = &base.counters.names;
        let counted_as = (names.listener_socket(), is_quic.then(|| Arc::clone(&names.listener)));
        Rc::new(UdpListenerState {
            datagrams: match same_names {
                Some(previous) => Rc::clone(&previous.datagrams),
                None => Rc::new(DatagramCounters::new(Arc::clone(&base.counters.names), two_way)),
            },
            flow_counts: shared.udp.registry.flow_counts(counted_as),
            base,
            limits,
            evicts_at_limit: listener.settings.max_flows.is_none(),
            evicts_at_client_limit: listener.settings.max_flows_per_client.is_none(),
            retry_buffer: OnceCell::new(),
        })
    }

    /// Whether flows of `older` can continue under this state: listener, route and balancing mode are the same.
    pub(super) fn succeeds(&self, older: &UdpListenerState) -> bool {
        let id = |listener_state: &UdpListenerState| listener_state.base.pool().map(|pool| pool.id.clone());
        self.base.is_per_datagram() == older.base.is_per_datagram()
            && self.base.counters.names == older.base.counters.names
            && id(self).is_some()
            && id(self) == id(older)
    }

    /// The pool entry of an endpoint that may keep its flows; `None` if it has been removed.
    pub(super) fn serving(&self, address: SocketAddr) -> Option<u16> {
        let pool = self.base.pool()?;
        pool.entry(address).filter(|entry| pool.serves(*entry))
    }

    /// The idle timeout and reply limit for flows to a pool entry.
    pub(super) fn flow_settings(&self, entry: u16, shared: &Shared) -> FlowSettings {
        let idle = shared.config.udp_idle_timeout;
        match self.base.pool().and_then(|pool| pool.entries.get(usize::from(entry))) {
            Some(Entry::Endpoint { upstream, .. }) => FlowSettings::new(&upstream.settings.udp, idle),
            Some(Entry::Reject { .. }) | None => FlowSettings {
                idle,
                replies: 0,
                one_way: false,
            },
        }
    }
}

/// Whether any endpoint is expected to reply.
fn expects_replies(listener_state: &ListenerState) -> bool {
    let entries = listener_state.pool().map(|pool| pool.entries.iter());
    entries.into_iter().flatten().any(|entry| match entry {
        Entry::Endpoint { upstream, .. } => !upstream.settings.udp.one_way,
        Entry::Reject { .. } => false,
    })
}
