//! Misbehaving servers, a firewall rule and an unreachable route.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::program;

/// A server's behaviour after accepting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behaviour {
    /// Reads, and answers nothing.
    Silent,
    /// Closes immediately.
    HangsUp,
    /// Echoes, and closes after this idle time.
    ClosesAfter(Duration),
}

/// A misbehaving TCP server.
///
/// One thread accepts and one thread serves each connection; both end when their sockets do. Dropping it stops the
/// accepting thread.
#[derive(Debug)]
pub struct FaultyServer {
    address: SocketAddr,
    stop: Arc<AtomicBool>,
}

impl FaultyServer {
    /// Serves on a free port of `address`.
    pub fn start(address: impl Into<IpAddr>, behaviour: Behaviour) -> FaultyServer {
        let listener = TcpListener::bind((address.into(), 0)).expect("the block's addresses have free ports");
        let server = FaultyServer {
            address: listener.local_addr().expect("a bound socket has an address"),
            stop: Arc::default(),
        };
        let stop = Arc::clone(&server.stop);
        std::thread::spawn(move || {
            while let Ok((stream, _)) = listener.accept() {
                if stop.load(Ordering::Relaxed) {
                    return;
                }
                std::thread::spawn(move || serve(stream, behaviour));
            }
        });
        server
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for FaultyServer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // Wakes the accepting thread; if even this fails the process is ending anyway.
        TcpStream::connect(self.address).ok();
    }
}

/// Ignores I/O errors; the client reports them.
fn serve(mut stream: TcpStream, behaviour: Behaviour) {
    let timeout = match behaviour {
        Behaviour::HangsUp => return,
        Behaviour::Silent => None,
        Behaviour::ClosesAfter(silence) => Some(silence),
    };
    stream.set_read_timeout(timeout).ok();
    let mut buffer = [0; 4096];
    while let Ok(read) = stream.read(&mut buffer) {
        let answers = timeout.is_some();
        if read == 0 || (answers && stream.write_all(&buffer[..read]).is_err()) {
            return;
        }
    }
}

/// A UDP server that replies from the wrong source port.
///
/// One thread serves; it ends when the server is dropped.
#[derive(Debug)]
pub struct WrongPortServer {
    address: SocketAddr,
    stop: Arc<AtomicBool>,
}

impl WrongPortServer {
    /// Serves on a free port of `address`.
    pub fn start(address: impl Into<IpAddr>) -> WrongPortServer {
        let address = address.into();
        let socket = UdpSocket::bind((address, 0)).expect("the block's addresses have free ports");
        let other = UdpSocket::bind((address, 0)).expect("the block's addresses have free ports");
        socket
            .set_read_timeout(Some(STOP_CHECK_INTERVAL))
            .expect("the timeout is not zero");
        let server = WrongPortServer {
            address: socket.local_addr().expect("a bound socket has an address"),
            stop: Arc::default(),
        };
        let stop = Arc::clone(&server.stop);
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while !stop.load(Ordering::Relaxed) {
                if let Ok((length, from)) = socket.recv_from(&mut buffer) {
                    // The client may have gone.
                    other.send_to(&buffer[..length], from).ok();
                }
            }
        });
        server
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// How often the server thread checks its stop flag.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl Drop for WrongPortServer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Drops packets to one address and port. Needs root and `nft`.
#[derive(Debug)]
pub struct Firewall {
    table: String,
}

impl Firewall {
    /// Drops TCP to `endpoint`, in a table of its own.
    pub fn before(endpoint: SocketAddr) -> Firewall {
        let table = format!("guideway_test_{}_{}", std::process::id(), endpoint.port());
        let rules = format!(
            "table inet {table} {{ chain out {{ type filter hook output priority 0; ip daddr {} tcp dport {} drop; }}; }};",
            endpoint.ip(),
            endpoint.port()
        );
        program::run_with(program::command("nft").args(["--file", "-"]), &rules)
            .unwrap_or_else(|problem| panic!("nft, which needs root: {problem}"));
        Firewall { table }
    }
}

impl Drop for Firewall {
    fn drop(&mut self) {
        // A leftover table affects only this test's address.
        program::run(program::command("nft").args(["delete", "table", "inet", &self.table])).ok();
    }
}

/// An unreachable route, removed on drop. Needs root and `ip`.
#[derive(Debug)]
pub struct UnreachableRoute {
    address: Ipv4Addr,
}

impl UnreachableRoute {
    /// Makes one of the test's loopback addresses unreachable. No packet leaves the machine, even without the route.
    pub fn to(address: Ipv4Addr) -> UnreachableRoute {
        if let Err(problem) = unreachable("add", address) {
            panic!("ip route, which needs root: {problem}");
        }
        UnreachableRoute { address }
    }

    /// An unreachable socket address.
    pub fn address(&self) -> SocketAddr {
        (self.address, 5432).into()
    }
}

impl Drop for UnreachableRoute {
    fn drop(&mut self) {
        // A leftover route affects only this test's address.
        unreachable("del", self.address).ok();
    }
}

/// Adds or deletes the route in the local table, which has precedence for loopback addresses.
fn unreachable(verb: &str, address: Ipv4Addr) -> Result<String, String> {
    let address = address.to_string();
    program::run(program::command("ip").args(["route", verb, "unreachable", &address, "table", "local"]))
}
