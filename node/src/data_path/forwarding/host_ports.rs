//! Keeps kernel forwarding off the ports of the host's own services.
//!
//! The program runs before the socket lookup, so it would take any port. The proxy's socket is what reserves one: a listener is forwarded
//! only if the proxy has bound it, or could. `controllers/host_ports.rs` makes an exception for floating addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use guideway_plan::node::{BindResult, Protocol, SocketKey};
use guideway_plan::plan::Listener;
use socket2::{Domain, Socket, Type};

use super::proxied_ports;

/// A test bind that has failed is repeated this often, until the proxy's own bind has failed and its retries decide.
const RETEST: Duration = Duration::from_secs(1);

/// The forwarded listeners.
#[derive(Default)]
pub(super) struct HostPorts(BTreeMap<SocketKey, Ports>);

struct Ports {
    /// The number of ports that the proxy binds.
    count: usize,
    /// When to test them; `None` once they were found free.
    test_at: Option<Instant>,
}

impl HostPorts {
    pub(super) fn set_listeners(&mut self, listeners: &[&Listener]) {
        let mut before = std::mem::take(&mut self.0);
        for listener in listeners {
            let count = proxied_ports(listener);
            let known = before.remove(&listener.socket).filter(|known| known.count == count);
            self.0.insert(
                listener.socket,
                known.unwrap_or(Ports {
                    count,
                    test_at: Some(Instant::now()),
                }),
            );
        }
    }

    /// The listeners that must not be forwarded. The kernel gets a plan before the proxy does, so new ports are tested with a bind.
    pub(super) fn unbound(&mut self, binds: &BTreeMap<SocketKey, BindResult>) -> BTreeSet<SocketKey> {
        let now = Instant::now();
        let unbound = self.0.iter_mut().filter_map(|(&socket, ports)| {
            let result = binds.get(&socket);
            if matches!(result, Some(BindResult::Failed(_))) {
                ports.test_at = None;
                return Some(socket);
            }
            if ports.test_at? <= now {
                // A result may be that of a shorter range, so it vouches only for the first port.
                let mut untested = (socket.port..=u16::MAX).take(ports.count).skip(result.is_some().into());
                ports.test_at = (!untested.all(|port| is_free(SocketKey { port, ..socket }))).then_some(now + RETEST);
            }
            ports.test_at.map(|_| socket)
        });
        unbound.collect()
    }
}

/// With the proxy's options, so that its own sockets are no obstacle.
fn is_free(key: SocketKey) -> bool {
    let bind = |address: SocketAddr| -> io::Result<()> {
        let is_tcp = key.protocol == Protocol::Tcp;
        let socket = Socket::new(
            Domain::for_address(address),
            if is_tcp { Type::STREAM } else { Type::DGRAM },
            None,
        )?;
        socket.set_reuse_address(is_tcp)?;
        socket.set_reuse_port(true)?;
        socket.set_freebind_v4(true)?;
        socket.bind(&address.into())
    };
    let result = key
        .address
        .resolve(None)
        .map(|address| bind(SocketAddr::new(address, key.port)));
    !matches!(result, Some(Err(error)) if matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied))
}
