//! Decides where the ACME responder listens. Where a listener has the port, the data plane passes it the connections.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use guideway_plan::Plan;
use guideway_plan::node::{BindAddress, Protocol};
use guideway_plan::plan::{Listener, ListenerService, Unmatched};
use guideway_resources::resource::ForwardingMode;
use guideway_state::State;
use socket2::{Domain, Socket, Type};
use tokio::net::TcpListener;

const BACKLOG: i32 = 128;

/// The listeners of this node.
pub(super) struct Ports<'a> {
    pub(super) state: &'a State,
    pub(super) plan: &'a Plan,
    pub(super) data_address: Option<IpAddr>,
}

impl Ports<'_> {
    /// Where validation requests for a name arrive: the addresses of the namespace's listeners for it and the API's
    /// address if that has the name, or else the node's own.
    pub(super) fn destinations(&self, namespace: &str, name: &str, port: u16) -> BTreeSet<SocketAddr> {
        let listeners = self
            .plan
            .listeners
            .iter()
            .filter(|listener| serves(listener, namespace, name));
        let mut addresses: BTreeSet<BindAddress> = listeners.map(|listener| listener.socket.address).collect();
        let of_api = self
            .state
            .api_certificates()
            .filter(|(wanted, _)| wanted.namespace == namespace && wanted.hostname == name);
        let of_api = Vec::from_iter(of_api.filter_map(|(_, address)| address));
        if addresses.is_empty() && of_api.is_empty() {
            addresses.insert(BindAddress::NodeDefault);
        }
        let addresses = addresses
            .into_iter()
            .flat_map(|address| self.resolve(address))
            .chain(of_api);
        addresses.map(|address| SocketAddr::new(address, port)).collect()
    }

    /// The listener that gets all connections to a destination.
    pub(super) fn listener_at(&self, destination: SocketAddr) -> Option<&Listener> {
        let covering = self.on_port(destination.port()).filter(|listener| {
            let addresses = self.resolve(listener.socket.address).into_iter();
            (addresses.map(|address| SocketAddr::new(address, destination.port()))).any(|own| covers(own, destination))
        });
        covering.max_by_key(|listener| listener.socket.address != BindAddress::NodeDefault)
    }

    /// Binds a destination that no listener covers.
    pub(super) fn bind(&self, address: SocketAddr) -> io::Result<TcpListener> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        // A wildcard collides with the listeners on single addresses otherwise. They keep their connections.
        socket.set_reuse_port(address.ip().is_unspecified() && self.on_port(address.port()).next().is_some())?;
        // A floating address may be on another node at the moment.
        if address.is_ipv4() {
            socket.set_freebind_v4(true)?;
        } else {
            socket.set_only_v6(true)?;
            socket.set_freebind_v6(true)?;
        }
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        TcpListener::from_std(socket.into())
    }

    fn on_port(&self, port: u16) -> impl Iterator<Item = &Listener> {
        let listeners = self.plan.listeners.iter().map(AsRef::<Listener>::as_ref);
        listeners.filter(move |listener| listener.socket.protocol == Protocol::Tcp && listener.socket.port == port)
    }

    fn resolve(&self, address: BindAddress) -> Vec<IpAddr> {
        match address.resolve(self.data_address) {
            Some(address) => vec![address],
            None => vec![Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()],
        }
    }
}

/// Whether a socket that is bound to `own` gets the connections to `destination`.
pub(super) fn covers(own: SocketAddr, destination: SocketAddr) -> bool {
    own == destination
        || (own.ip().is_unspecified() && own.port() == destination.port() && own.is_ipv4() == destination.is_ipv4())
}

/// Whether the kernel may forward a listener's connections from their first packet, so that the proxy never sees them.
pub(super) fn is_forwarded(listener: &Listener) -> bool {
    match &listener.service {
        ListenerService::Opaque(opaque) => (opaque.route.as_ref())
            .is_some_and(|route| guideway_forwarding::support::mode(route) != ForwardingMode::Proxy),
        ListenerService::Tls(_) => false,
    }
}

fn serves(listener: &Listener, namespace: &str, name: &str) -> bool {
    let ListenerService::Tls(port) = &listener.service else {
        return false;
    };
    let found = match port.find(Some(name)) {
        Ok((found, _)) => Some(found),
        Err(Unmatched::Route(index)) => port.listeners.get(index),
        Err(Unmatched::Listener) => None,
    };
    found.is_some_and(|found| found.name.namespace == namespace)
}
