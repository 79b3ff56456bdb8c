//! The endpoints of the traffic: each sends back what it gets.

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
use crate::demo::DemoError;
use crate::demo::directory::failed;
use crate::demo::endpoints::serve;

/// Connections of one endpoint at once; further ones wait in the listen queue.
const MOST_CONNECTIONS: usize = 1024;
/// Longest datagram that is sent back whole.
const MAX_DATAGRAM: usize = 2048;
/// How long a TLS handshake may take.
const HANDSHAKE: Duration = Duration::from_secs(10);

/// Each Backend of the traffic with its endpoints.
pub(in crate::demo) struct Servers {
    /// Name of the Backend, addresses of its endpoints.
    pub(super) backends: Vec<(&'static str, Vec<SocketAddr>)>,
    _tasks: JoinSet<()>,
}

/// How an endpoint talks.
#[derive(Clone, Copy)]
enum Talk {
    Tcp,
    Udp,
    Tls,
}

/// Name of each Backend, how its endpoints talk, and how many it has.
const BACKENDS: [(&str, Talk, usize); 6] = [
    ("web-stable", Talk::Tcp, 3),
    ("web-canary", Talk::Tcp, 1),
    ("queue", Talk::Tcp, 3),
    ("telemetry", Talk::Udp, 2),
    ("orders", Talk::Tls, 2),
    ("mail", Talk::Tls, 1),
];

impl Servers {
    /// Serves each endpoint on a free port of `address`.
    pub(super) async fn start(address: Ipv4Addr, secure: &Secure) -> Result<Servers, DemoError> {
        let (mut backends, mut tasks) = (Vec::new(), JoinSet::new());
        for (name, talk, count) in BACKENDS {
            let mut addresses = Vec::new();
            for _ in 0..count {
                let bound = match talk {
                    Talk::Tcp => listen(address, name, None, &mut tasks).await,
                    Talk::Tls => listen(address, name, Some(secure.acceptor()), &mut tasks).await,
                    Talk::Udp => receive(address, &mut tasks).await,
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
    let places = Arc::new(Semaphore::new(MOST_CONNECTIONS));
    let mut connections = JoinSet::new();
    loop {
        let Ok(place) = Arc::clone(&places).acquire_owned().await else {
            return;
        };
        while connections.try_join_next().is_some() {}
        match listener.accept().await {
            Ok((stream, _)) => {
                let tls = tls.clone();
                connections.spawn(async move {
                    // A connection that breaks is its client's affair.
                    converse(name, stream, tls).await.ok();
                    drop(place);
                });
            }
            // Descriptors may be short; the next connection waits a moment for one.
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
            // An error is one of an earlier datagram whose sender has gone.
            if let Ok((length, from)) = socket.recv_from(&mut datagram).await {
                socket.send_to(&datagram[..length], from).await.ok();
            }
        }
    });
    Ok(local)
}
