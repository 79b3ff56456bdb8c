//! A pool of TCP sockets for probes. Creating and closing a socket is a third of a probe's kernel time, so sockets are
//! reused when there are many probes.

use std::io;
use std::net::{self, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use super::Sources;

/// Gives enough pooled sockets for the concurrent probes at the default interval.
const ENDPOINTS_PER_SOCKET: usize = 20;

/// Maximum pooled sockets per address family. Further ones are closed.
const MAX_POOLED: usize = 256;

/// Creates sockets and pools them between probes.
pub(crate) struct Sockets {
    pub(super) sources: Sources,
    /// The source port, or 0 for any.
    port: u16,
    pool: Mutex<Pool>,
}

#[derive(Default)]
struct Pool {
    /// Unconnected sockets, indexed by [`family`].
    sockets: [Vec<net::TcpStream>; 2],
    capacity: usize,
}

impl Sockets {
    pub(crate) fn new(sources: Sources) -> Sockets {
        Sockets {
            sources,
            port: 0,
            pool: Mutex::default(),
        }
    }

    /// For one connection at a time from an address and port.
    pub(super) fn bound_to(source: SocketAddr) -> Sockets {
        let ip = Some(source.ip());
        Sockets {
            port: source.port(),
            ..Sockets::new(Sources { v4: ip, v6: ip })
        }
    }

    /// Sizes the pool for this number of endpoints.
    pub(crate) fn resize(&self, endpoints: usize) {
        let capacity = (endpoints / ENDPOINTS_PER_SOCKET).min(MAX_POOLED);
        let mut pool = self.pool();
        pool.capacity = capacity;
        pool.sockets.iter_mut().for_each(|sockets| sockets.truncate(capacity));
    }

    /// Number of pooled sockets.
    pub(crate) fn pooled(&self) -> usize {
        self.pool().sockets.iter().map(Vec::len).sum()
    }

    /// Returns a socket that resets on close. Otherwise thousands of probes a second would each hold a port for a
    /// minute in `TIME_WAIT`.
    pub(super) fn for_target(&self, target: SocketAddr) -> io::Result<net::TcpStream> {
        if let Some(pooled) = family(target).and_then(|family| self.pool().sockets[family].pop()) {
            return Ok(pooled);
        }
        let socket = Socket::new(Domain::for_address(target), Type::STREAM.nonblocking(), None)?;
        socket.set_linger(Some(Duration::ZERO))?;
        if let Some(from) = self.sources.for_target(target) {
            socket.bind(&SocketAddr::new(from, self.port).into())?;
        }
        Ok(socket.into())
    }

    /// Resets the connection and pools its socket, releasing its port and received data (connect(2), `AF_UNSPEC`).
    pub(super) fn release(&self, socket: net::TcpStream, target: SocketAddr) {
        let mut pool = self.pool();
        if let Some(family) = family(target)
            && pool.sockets[family].len() < pool.capacity
            && rustix::net::connect_unspec(&socket).is_ok()
        {
            pool.sockets[family].push(socket);
        }
    }

    /// [`Sockets::release`] for a socket that the runtime polls.
    pub(super) fn release_stream(&self, stream: tokio::net::TcpStream, target: SocketAddr) {
        if let Ok(socket) = stream.into_std() {
            self.release(socket, target);
        }
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The pool index for a target. `None` for scoped and IPv4-mapped addresses, which tie the socket to an interface or to
/// IPv4.
fn family(target: SocketAddr) -> Option<usize> {
    match target {
        SocketAddr::V4(_) => Some(0),
        SocketAddr::V6(target) => (target.scope_id() == 0 && target.ip().to_ipv4_mapped().is_none()).then_some(1),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpSocket, TcpStream};

    use super::*;

    /// Both ends of a connection to a new server, whose greeting is still unread.
    async fn greeted(sockets: &Sockets, greeting: u8) -> (TcpStream, TcpStream, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let target = listener.local_addr().expect("its address");
        let socket = TcpSocket::from_std_stream(sockets.for_target(target).expect("a socket"));
        let probe = socket.connect(target).await.expect("a connection");
        let (mut server, _) = listener.accept().await.expect("its other end");
        server.write_u8(greeting).await.expect("the greeting is sent");
        probe.peek(&mut [0]).await.expect("the greeting");
        (probe, server, target)
    }

    #[tokio::test]
    async fn reused_socket_keeps_only_source_address() {
        let source = "127.0.0.9".parse().expect("an address");
        let sockets = Sockets::new(Sources {
            v4: Some(source),
            v6: None,
        });
        sockets.resize(ENDPOINTS_PER_SOCKET);
        let (probe, mut server, target) = greeted(&sockets, 1).await;
        sockets.release_stream(probe, target);
        assert_eq!(sockets.pooled(), 1);
        let end = server.read_u8().await.expect_err("the connection is reset");
        assert_eq!(end.kind(), io::ErrorKind::ConnectionReset);

        let (mut probe, server, target) = greeted(&sockets, 2).await;
        assert_eq!(sockets.pooled(), 0);
        assert_eq!(probe.read_u8().await.expect("a byte"), 2);
        assert_eq!(server.peer_addr().expect("a peer").ip(), source);
        sockets.release_stream(probe, target);

        let closed = TcpSocket::new_v4().expect("a socket");
        closed.bind(SocketAddr::new(target.ip(), 0)).expect("a port");
        let closed_address = closed.local_addr().expect("its address");
        let refused = TcpSocket::from_std_stream(sockets.for_target(closed_address).expect("a socket"))
            .connect(closed_address)
            .await;
        assert_eq!(
            refused.expect_err("nobody listens").kind(),
            io::ErrorKind::ConnectionRefused
        );
    }

    #[tokio::test]
    async fn pool_size_follows_endpoint_count() {
        let sockets = Sockets::new(Sources::default());
        sockets.resize(ENDPOINTS_PER_SOCKET);
        for (probe, _, target) in [greeted(&sockets, 1).await, greeted(&sockets, 1).await] {
            sockets.release_stream(probe, target);
        }
        assert_eq!(sockets.pooled(), 1);
        sockets.resize(0);
        assert_eq!(sockets.pooled(), 0);
    }
}
