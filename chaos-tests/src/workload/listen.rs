//! The threads of the servers. Each socket has one until its handle is dropped, and each connection one that ends with it.

use std::collections::BTreeMap;
use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use socket2::SockRef;

use super::record::{Recorder, Side, Transport, canonical};
use super::stream::Stream;

/// How often the thread of a UDP socket checks whether it should end.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// With more sources than this, a UDP server closes its records and begins new ones.
const MAX_FLOWS: usize = 65_536;

/// A TCP server. Dropping it closes its port, and leaves its connections open.
#[derive(Debug)]
pub struct Tcp {
    listener: Arc<TcpListener>,
    accepted: Arc<AtomicU64>,
}

impl Tcp {
    /// Calls `serve` with each connection and its source. Its errors are left to the client to report.
    pub fn start(
        listener: TcpListener,
        serve: impl Fn(Stream, SocketAddr) -> io::Result<()> + Clone + Send + 'static,
    ) -> Tcp {
        let server = Tcp {
            listener: Arc::new(listener),
            accepted: Arc::default(),
        };
        let (listener, accepted) = (Arc::clone(&server.listener), Arc::clone(&server.accepted));
        std::thread::spawn(move || {
            while let Ok((socket, peer)) = listener.accept() {
                accepted.fetch_add(1, Ordering::Relaxed);
                let serve = serve.clone();
                std::thread::spawn(move || {
                    socket.set_nodelay(true)?;
                    serve(Stream::new(Side::Server, socket, peer)?, canonical(peer))
                });
            }
        });
        server
    }

    pub(super) fn accepted(&self) -> u64 {
        self.accepted.load(Ordering::Relaxed)
    }
}

impl Drop for Tcp {
    fn drop(&mut self) {
        SockRef::from(&*self.listener).shutdown(Shutdown::Both).ok();
    }
}

/// A UDP server, whose port closes shortly after it is dropped.
#[derive(Debug)]
pub(super) struct Udp {
    pub(super) address: SocketAddr,
    stop: Arc<AtomicBool>,
}

impl Udp {
    /// Answers each datagram with what `reply` makes of it and its source, if anything.
    pub(super) fn start(
        socket: UdpSocket,
        reply: impl Fn(&[u8], SocketAddr) -> Option<Vec<u8>> + Send + 'static,
    ) -> Udp {
        (socket.set_read_timeout(Some(STOP_CHECK_INTERVAL))).expect("it is not zero");
        let (address, stop) = (
            socket.local_addr().expect("it is bound"),
            Arc::new(AtomicBool::new(false)),
        );
        let is_stopped = Arc::clone(&stop);
        std::thread::spawn(move || {
            let (mut buffer, mut flows) = (vec![0; 65_536], BTreeMap::new());
            while !is_stopped.load(Ordering::Relaxed) {
                let Ok((length, peer)) = socket.recv_from(&mut buffer) else {
                    continue;
                };
                if flows.len() == MAX_FLOWS {
                    flows.clear();
                }
                let open = || Recorder::open(Side::Server, Transport::Udp, address, peer);
                let flow = flows.entry(peer).or_insert_with(open);
                flow.received(Ok(length)).ok();
                if let Some(reply) = reply(&buffer[..length], canonical(peer)) {
                    // The client may have gone.
                    flow.sent(socket.send_to(&reply, peer)).ok();
                }
            }
        });
        Udp { address, stop }
    }
}

impl Drop for Udp {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}
