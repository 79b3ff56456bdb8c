//! Echo servers for the demo traffic.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::secure::Secure;
use crate::DemoError;
use crate::directory::failed;
use crate::endpoints::serve;

/// Connections of one endpoint at once; further ones wait in the listen queue.
const MAX_CONNECTIONS: usize = 1024;
/// Longest datagram that is sent back whole.
const MAX_DATAGRAM: usize = 2048;
/// How long a TLS handshake may take.
const HANDSHAKE: Duration = Duration::from_secs(10);

/// Each Backend of the traffic with its endpoints.
pub(crate) struct Servers {
    /// Name of the Backend, addresses of its endpoints.
    pub(super) backends: Vec<(&'static str, Vec<SocketAddr>)>,
    _tasks: JoinSet<()>,
}

/// An endpoint's protocol.
#[derive(Clone, Copy)]
enum Protocol {
    Tcp,
    Udp,
    Tls,
}

/// Each Backend's name, protocol and endpoint count.
const BACKENDS: [(&str, Protocol, usize); 6] = [
    ("web-stable", Protocol::Tcp, 3),
    ("web-canary", Protocol::Tcp, 1),
    ("queue", Protocol::Tcp, 3),
    ("telemetry", Protocol::Udp, 2),
    ("orders", Protocol::Tls, 2),
    ("mail", Protocol::Tls, 1),
];

impl Servers {
    /// Serves each endpoint on a free port of `address`.
    pub(super) async fn start(address: Ipv4Addr, secure: &Secure) -> Result<Servers, DemoError> {
        let (mut backends, mut tasks) = (Vec::new(), JoinSet::new());
        for (name, protocol, count) in BACKENDS {
            let mut addresses = Vec::new();
            for _ in 0..count {
                let bound = match protocol {
                    Protocol::Tcp => listen(address, name, None, &mut tasks).await,
                    Protocol::Tls => listen(address, name, Some(secure.acceptor()), &mut tasks).await,
                    Protocol::Udp => receive(address, &mut tasks).await,
                };
                addresses.push(bound.map_err(|source| failed(Path::new(&format!("{address}:0")), source))?);
            }
            backends.push((name, addresses));
        }
        Ok(Servers {
            backends,
            _tasks: tasks,
        })
    }
}

async fn listen(
    address: Ipv4Addr,
    name: &'static str,
    tls: Option<TlsAcceptor>,
    tasks: &mut JoinSet<()>,
) -> std::io::Result<SocketAddr> {
    let listener = TcpListener::bind((address, 0)).await?;
    let local = listener.local_addr()?;
    tasks.spawn(accept(name, listener, tls));
    Ok(local)
}

async fn accept(name: &'static str, listener: TcpListener, tls: Option<TlsAcceptor>) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut connections = JoinSet::new();
    loop {
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else {
            return;
        };
        while connections.try_join_next().is_some() {}
        match listener.accept().await {
            Ok((stream, _)) => {
                let tls = tls.clone();
                connections.spawn(async move {
                    // Connection errors affect only that client.
                    converse(name, stream, tls).await.ok();
                    drop(permit);
                });
            }
            // Back off, because file descriptors may be exhausted.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn converse(name: &str, stream: TcpStream, tls: Option<TlsAcceptor>) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    match tls {
        None => serve(name, stream).await,
        Some(acceptor) => serve(name, timeout(HANDSHAKE, acceptor.accept(stream)).await??).await,
    }
}

async fn receive(address: Ipv4Addr, tasks: &mut JoinSet<()>) -> std::io::Result<SocketAddr> {
    let socket = UdpSocket::bind((address, 0)).await?;
    let local = socket.local_addr()?;
    tasks.spawn(async move {
        let mut datagram = [0; MAX_DATAGRAM];
        loop {
            // Ignore ICMP errors caused by earlier replies.
            if let Ok((length, from)) = socket.recv_from(&mut datagram).await {
                socket.send_to(&datagram[..length], from).await.ok();
            }
        }
    });
    Ok(local)
}
