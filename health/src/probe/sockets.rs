//! The TCP sockets of probes. Making and closing one is a third of what the kernel does for a probe, so where there are many
//! probes a socket serves one after the other.

use std::io;
use std::net::{self, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::net::{TcpSocket, TcpStream};

use super::Sources;

/// So many endpoints have one spare socket: enough for those that are probed together at the default interval.
const ENDPOINTS_A_SPARE: usize = 20;

/// Spare sockets of one address family at most. One that has no place is closed.
const MOST_SPARES: usize = 256;

/// Makes sockets, and keeps some between probes.
pub(crate) struct Sockets {
    pub(super) sources: Sources,
    spares: Mutex<Spares>,
}

#[derive(Default)]
struct Spares {
    /// By [`family`]; not connected.
    sockets: [Vec<net::TcpStream>; 2],
    places: usize,
}

impl Sockets {
    pub(crate) fn new(sources: Sources) -> Sockets {
        Sockets {
            sources,
            spares: Mutex::default(),
        }
    }

    /// Keeps no more than so many endpoints need.
    pub(crate) fn fit(&self, endpoints: usize) {
        let places = (endpoints / ENDPOINTS_A_SPARE).min(MOST_SPARES);
        let mut spares = self.spares();
        spares.places = places;
        spares.sockets.iter_mut().for_each(|sockets| sockets.truncate(places));
    }

    /// How many are kept.
    pub(crate) fn spare(&self) -> usize {
        self.spares().sockets.iter().map(Vec::len).sum()
    }

    /// A socket whose connection is reset when it ends: of thousands of probes a second each would hold a port for a minute
    /// otherwise (`TIME_WAIT`).
    pub(super) fn toward(&self, target: SocketAddr) -> io::Result<TcpSocket> {
        if let Some(spare) = family(target).and_then(|family| self.spares().sockets[family].pop()) {
            return Ok(TcpSocket::from_std_stream(spare));
        }
        let socket = match target {
            SocketAddr::V4(_) => TcpSocket::new_v4()?,
            SocketAddr::V6(_) => TcpSocket::new_v6()?,
        };
        socket.set_zero_linger()?;
        if let Some(from) = self.sources.toward(target) {
            socket.bind(SocketAddr::new(from, 0))?;
        }
        Ok(socket)
    }

    /// Resets a connection to `target`. Its socket forgets its port and what it has received (connect(2), `AF_UNSPEC`).
    pub(super) fn give_back(&self, stream: TcpStream, target: SocketAddr) {
        let mut spares = self.spares();
        if let Some(family) = family(target)
            && spares.sockets[family].len() < spares.places
            && let Ok(socket) = stream.into_std()
            && rustix::net::connect_unspec(&socket).is_ok()
        {
            spares.sockets[family].push(socket);
        }
    }

    fn spares(&self) -> MutexGuard<'_, Spares> {
        self.spares.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Which targets can have each other's sockets; `None` for one that ties a socket to an interface, or an IPv6 socket to IPv4.
fn family(target: SocketAddr) -> Option<usize> {
    match target {
        SocketAddr::V4(_) => Some(0),
        SocketAddr::V6(target) => (target.scope_id() == 0 && target.ip().to_ipv4_mapped().is_none()).then_some(1),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Both ends of a connection to a new server, which has said something that is not read yet.
    async fn greeted(sockets: &Sockets, greeting: u8) -> (TcpStream, TcpStream, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let target = listener.local_addr().expect("its address");
        let socket = sockets.toward(target).expect("a socket");
        let probe = socket.connect(target).await.expect("a connection");
        let (mut server, _) = listener.accept().await.expect("its other end");
        server.write_u8(greeting).await.expect("room");
        probe.peek(&mut [0]).await.expect("the greeting");
        (probe, server, target)
    }

    #[tokio::test]
    async fn a_socket_keeps_its_source_and_nothing_else_of_the_probe_before() {
        let source = "127.0.0.9".parse().expect("an address");
        let sockets = Sockets::new(Sources {
            v4: Some(source),
            v6: None,
        });
        sockets.fit(ENDPOINTS_A_SPARE);
        let (probe, mut server, target) = greeted(&sockets, 1).await;
        sockets.give_back(probe, target);
        assert_eq!(sockets.spare(), 1);
        let end = server.read_u8().await.expect_err("it is over");
        assert_eq!(end.kind(), io::ErrorKind::ConnectionReset);

        let (mut probe, server, target) = greeted(&sockets, 2).await;
        assert_eq!(sockets.spare(), 0);
        assert_eq!(probe.read_u8().await.expect("a byte"), 2);
        assert_eq!(server.peer_addr().expect("a peer").ip(), source);
        sockets.give_back(probe, target);

        let deaf = TcpSocket::new_v4().expect("a socket");
        deaf.bind(SocketAddr::new(target.ip(), 0)).expect("a port");
        let deaf_at = deaf.local_addr().expect("its address");
        let refused = sockets.toward(deaf_at).expect("a socket").connect(deaf_at).await;
        assert_eq!(
            refused.expect_err("nobody listens").kind(),
            io::ErrorKind::ConnectionRefused
        );
    }

    #[tokio::test]
    async fn no_more_are_kept_than_the_endpoints_need() {
        let sockets = Sockets::new(Sources::default());
        sockets.fit(ENDPOINTS_A_SPARE);
        for (probe, _, target) in [greeted(&sockets, 1).await, greeted(&sockets, 1).await] {
            sockets.give_back(probe, target);
        }
        assert_eq!(sockets.spare(), 1);
        sockets.fit(0);
        assert_eq!(sockets.spare(), 0);
    }
}
