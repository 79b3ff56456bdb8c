//! Connections and flows of every kind through one node, and the checks that none has lost anything.
//!
//! The test holds both ends of each connection, so only those that move all the time need threads. These end at [`Load::finish`], or
//! when the load is dropped.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crc32fast::Hasher;
use serde_json::json;
use socket2::{Domain, Socket, Type};

use super::Node;
use crate::workload::traffic::Session;
use crate::{Addresses, Endpoint, descriptors, manifest, wait};

/// Only a lost byte or datagram takes this long.
const TIMEOUT: Duration = Duration::from_secs(30);
const BULK_CONNECTIONS: usize = 4;
/// Sent on each of them every [`BULK_INTERVAL`]: enough at once to be spliced, and little enough to leave CPU time.
const BULK_BYTES: usize = 256 << 10;
const BULK_INTERVAL: Duration = Duration::from_millis(20);
const PROBE_INTERVAL: Duration = Duration::from_millis(2);
/// Threads that share the rate of new connections.
const CONNECTORS: u32 = 4;
/// Blocked connections repeat this many bytes, a prime, so that a lost or repeated piece shows.
const PATTERN_BYTES: usize = 16_381;

/// How much there is.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// Long-lived TCP connections: a tenth blocked by backpressure, a fifth half-closed, a few in bulk transfer, the rest idle.
    pub connections: usize,
    /// UDP flows.
    pub flows: usize,
    /// New connections per second.
    pub rate: u32,
}

impl Size {
    /// The size that the benchmark and the long test use.
    pub const FULL: Size = Size {
        connections: 5000,
        flows: 5000,
        rate: 500,
    };
}

/// What threads share with the test.
#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    longest_round_trip_us: AtomicU64,
}

/// Running traffic.
#[derive(Debug)]
pub struct Load {
    /// A sender and its receiver: both directions of idle connections, and the open one of those that are half-closed.
    open: Vec<(Arc<TcpStream>, Arc<TcpStream>)>,
    /// Likewise, with the number of bytes sent.
    blocked: Vec<(TcpStream, TcpStream, usize)>,
    /// Each with the source address that the endpoint sees.
    flows: Vec<(UdpSocket, String)>,
    threads: Vec<JoinHandle<Result<(), String>>>,
    shared: Arc<Shared>,
    round: u64,
    _endpoint: Endpoint,
}

impl Load {
    /// Creates the routes and opens everything.
    pub fn start(node: &Node, addresses: &Addresses, size: Size) -> Load {
        descriptors::allow_all();
        let server = TcpListener::bind((addresses.endpoint(0), 0)).expect("a free port");
        let endpoint = Endpoint::start("short", addresses.endpoint(1));
        let echo = UdpSocket::bind((addresses.endpoint(2), 0)).expect("a free port");
        let targets = [
            server.local_addr().ok(),
            Some(endpoint.address()),
            echo.local_addr().ok(),
        ];
        let [held, short, udp] = expose(node, addresses, targets.map(|target| target.expect("bound")));
        let client = IpAddr::from(addresses.client(0));
        let mut load = Load {
            open: Vec::new(),
            blocked: Vec::new(),
            flows: Vec::new(),
            threads: Vec::new(),
            shared: Arc::default(),
            round: 0,
            _endpoint: endpoint,
        };
        let shared = Arc::clone(&load.shared);
        std::thread::spawn(move || answer_with_source(&echo, &shared));
        for _ in 0..size.flows {
            let socket = flow(client, udp);
            let source = ask(&socket).expect("a new flow is answered");
            load.flows.push((socket, source));
        }
        for number in 0..size.connections - BULK_CONNECTIONS {
            load.add(number, connect(held, &server, number.is_multiple_of(10)));
        }
        load.fill();
        // Enough messages at once for io_uring to take the connections.
        (0..6).for_each(|_| load.check().expect("it works before any upgrade"));
        for number in 0..BULK_CONNECTIONS {
            let (near, far) = connect(held, &server, false);
            let (from, to) = if number.is_multiple_of(2) {
                (near, far)
            } else {
                (far, near)
            };
            load.spawn("bulk transfer", move |shared| bulk(from, to, shared));
        }
        for _ in 0..CONNECTORS {
            let interval = Duration::from_secs(CONNECTORS.into()) / size.rate;
            load.spawn("new connection", move |shared| {
                repeat(shared, interval, || short_connection(short, client))
            });
        }
        load.spawn_probes(connect(held, &server, false), flow(client, udp));
        load
    }

    /// Sends a message through every connection that is not blocked, and through every flow.
    pub fn check(&mut self) -> Result<(), String> {
        self.round += 1;
        let message = self.round.to_be_bytes();
        for (number, (from, _)) in self.open.iter().enumerate() {
            let sent = from.as_ref().write_all(&message);
            sent.map_err(|error| format!("sending in direction {number}: {error}"))?;
        }
        for (number, (_, to)) in self.open.iter().enumerate() {
            expect(to, &message).map_err(|error| format!("receiving in direction {number}: {error}"))?;
        }
        for (socket, source) in &self.flows {
            let seen = ask(socket).map_err(|error| format!("the flow from {source}: {error}"))?;
            if seen != *source {
                return Err(format!("the flow from {source} was replaced by one from {seen}"));
            }
        }
        Ok(())
    }

    /// The longest round trip of the TCP and UDP probes since the last call.
    pub fn take_longest_round_trip(&self) -> Duration {
        Duration::from_micros(self.shared.longest_round_trip_us.swap(0, Ordering::Relaxed))
    }

    /// Ends everything in order, and checks every byte that was under way.
    pub fn finish(mut self) -> Result<(), String> {
        self.check()?;
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().map_err(|_| "a thread of the load panicked")??;
        }
        let pattern = pattern();
        for (number, (from, to, sent)) in self.blocked.iter().enumerate() {
            let drain = || {
                from.shutdown(Shutdown::Write)?;
                for offset in (0..*sent).step_by(PATTERN_BYTES) {
                    expect(to, &pattern[..PATTERN_BYTES.min(sent - offset)])?;
                }
                expect_end(to)
            };
            drain().map_err(|error| format!("blocked connection {number}, with {sent} bytes: {error}"))?;
        }
        for (number, (from, to)) in self.open.iter().enumerate() {
            let ended = from.shutdown(Shutdown::Write).and_then(|()| expect_end(to));
            ended.map_err(|error| format!("ending direction {number}: {error}"))?;
        }
        Ok(())
    }

    fn add(&mut self, number: usize, (client, server): (TcpStream, TcpStream)) {
        if number.is_multiple_of(10) {
            server.set_nonblocking(true).expect("O_NONBLOCK");
            return self.blocked.push((server, client, 0));
        }
        let (client, server) = (Arc::new(client), Arc::new(server));
        let directions = [(Arc::clone(&client), Arc::clone(&server)), (server, client)];
        for (closed, (from, to)) in [1, 2].into_iter().zip(directions) {
            if number % 10 == closed {
                from.shutdown(Shutdown::Write).expect("connected");
                expect_end(&to).expect("the FIN is relayed");
            } else {
                self.open.push((from, to));
            }
        }
    }

    /// Writes to the blocked connections until the node takes no more.
    fn fill(&mut self) {
        let (pattern, mut quiet) = (pattern(), 0);
        wait::until("backpressure", || {
            quiet += 1;
            for (from, _, sent) in &mut self.blocked {
                while let Ok(written) = from.write(&pattern[*sent % PATTERN_BYTES..]) {
                    (*sent, quiet) = (*sent + written, 0);
                }
            }
            (quiet > 10).then_some(()).ok_or_else(|| "bytes still move".to_owned())
        });
    }

    fn spawn_probes(&mut self, (mut client, mut server): (TcpStream, TcpStream), socket: UdpSocket) {
        self.spawn("TCP probe", move |shared| {
            probe(shared, || {
                client.write_all(b"?")?;
                expect(&server, b"?")?;
                server.write_all(b"!")?;
                expect(&client, b"!")
            })
        });
        self.spawn("UDP probe", move |shared| probe(shared, || ask(&socket).map(drop)));
    }

    fn spawn(&mut self, what: &'static str, work: impl FnOnce(&Shared) -> io::Result<()> + Send + 'static) {
        let shared = Arc::clone(&self.shared);
        let run = move || work(&shared).map_err(|error| format!("{what}: {error}"));
        self.threads.push(std::thread::spawn(run));
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

/// Routes two TCP listeners and a UDP listener to `targets`; returns their addresses.
fn expose(node: &Node, addresses: &Addresses, targets: [SocketAddr; 3]) -> [SocketAddr; 3] {
    let address = IpAddr::from(node.member.address());
    // Below the ephemeral ports, of which flows take thousands.
    let listeners = [("held", "TCP", 7001), ("short", "TCP", 7002), ("flows", "UDP", 7003)];
    let specs = listeners.map(|(name, protocol, port)| json!({"name": name, "protocol": protocol, "port": port}));
    let mut objects = vec![manifest::gateway_with("load", json!(specs))];
    for ((name, protocol, _), target) in listeners.into_iter().zip(targets) {
        let kind = format!("{protocol}Route");
        objects.push(manifest::backend(name, &[target]));
        objects.push(manifest::route_to_backend(&kind, name, "load", name, name));
    }
    node.api().apply_together(&objects);
    node.api().wait_condition(&objects[0], "Programmed", "True");
    let bound = listeners.map(|(_, _, port)| SocketAddr::new(address, port));
    wait::until("the routes carry traffic", || {
        short_connection(bound[1], addresses.client(0).into()).map_err(|error| format!("{error}\n{}", node.log()))
    });
    bound
}

/// Both ends of a new connection. A narrow one has small segments and buffers, so that little memory blocks it.
fn connect(listener: SocketAddr, server: &TcpListener, is_narrow: bool) -> (TcpStream, TcpStream) {
    let open = || -> io::Result<(TcpStream, TcpStream)> {
        let client = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        if is_narrow {
            client.set_tcp_mss(1200)?;
            client.set_recv_buffer_size(16 << 10)?;
        }
        client.connect_timeout(&listener.into(), TIMEOUT)?;
        socket2::SockRef::from(server).set_read_timeout(Some(TIMEOUT))?;
        let accepted = Socket::from(server.accept()?.0);
        if is_narrow {
            accepted.set_send_buffer_size(64 << 10)?;
        }
        for socket in [&client, &accepted] {
            socket.set_tcp_nodelay(true)?;
            socket.set_read_timeout(Some(TIMEOUT))?;
            socket.set_write_timeout(Some(TIMEOUT))?;
        }
        Ok((client.into(), accepted.into()))
    };
    open().expect("a connection through the node")
}

fn short_connection(listener: SocketAddr, client: IpAddr) -> io::Result<()> {
    let mut session = Session::open(listener, client)?;
    session.echo("new")?;
    session.end()
}

fn flow(client: IpAddr, listener: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind((client, 0)).expect("a free port");
    socket.connect(listener).expect("a loopback address");
    socket.set_read_timeout(Some(TIMEOUT)).expect("SO_RCVTIMEO");
    socket
}

/// Never sends twice, so a lost datagram is an error.
fn ask(socket: &UdpSocket) -> io::Result<String> {
    let mut answer = [0; 64];
    socket.send(b"?")?;
    let length = socket.recv(&mut answer)?;
    Ok(String::from_utf8_lossy(&answer[..length]).into_owned())
}

fn answer_with_source(socket: &UdpSocket, shared: &Arc<Shared>) {
    socket
        .set_read_timeout(Some(Duration::from_secs(1)))
        .expect("SO_RCVTIMEO");
    // It must outlast the probes, which hold `shared` too.
    while Arc::strong_count(shared) > 1 {
        if let Ok((_, source)) = socket.recv_from(&mut [0; 64]) {
            socket.send_to(source.to_string().as_bytes(), source).ok();
        }
    }
}

fn bulk(mut from: TcpStream, mut to: TcpStream, shared: &Shared) -> io::Result<()> {
    let receiver = std::thread::spawn(move || -> io::Result<(usize, u32)> {
        let (mut buffer, mut checksum, mut bytes) = (vec![0; BULK_BYTES], Hasher::new(), 0);
        loop {
            match to.read(&mut buffer)? {
                0 => return Ok((bytes, checksum.finalize())),
                read => {
                    checksum.update(&buffer[..read]);
                    bytes += read;
                }
            }
        }
    });
    let mut block = pattern().repeat(BULK_BYTES / PATTERN_BYTES);
    let (mut checksum, mut bytes) = (Hasher::new(), 0_usize);
    repeat(shared, BULK_INTERVAL, || {
        block[..size_of::<usize>()].copy_from_slice(&bytes.to_be_bytes());
        checksum.update(&block);
        bytes += block.len();
        from.write_all(&block)
    })?;
    from.shutdown(Shutdown::Write)?;
    let sent = (bytes, checksum.finalize());
    let received = receiver
        .join()
        .map_err(|_| io::Error::other("the receiver panicked"))??;
    if sent != received {
        return Err(io::Error::other(format!(
            "bytes and CRC: sent {sent:?}, received {received:?}"
        )));
    }
    Ok(())
}

fn probe(shared: &Shared, mut round_trip: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    repeat(shared, PROBE_INTERVAL, || {
        let began = Instant::now();
        round_trip()?;
        let micros = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
        shared.longest_round_trip_us.fetch_max(micros, Ordering::Relaxed);
        Ok(())
    })
}

/// Does `work` at this average interval, until the load stops or it fails.
fn repeat(shared: &Shared, interval: Duration, mut work: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    let mut next = Instant::now();
    while !shared.stop.load(Ordering::Relaxed) {
        work()?;
        next += interval;
        #[expect(clippy::disallowed_methods, reason = "paces a client")]
        std::thread::park_timeout(next.saturating_duration_since(Instant::now()));
    }
    Ok(())
}

fn pattern() -> Vec<u8> {
    let byte = |index: usize| (index * index).to_le_bytes()[1];
    (0..PATTERN_BYTES).map(byte).collect()
}

fn expect(mut stream: &TcpStream, expected: &[u8]) -> io::Result<()> {
    let mut received = vec![0; expected.len()];
    stream.read_exact(&mut received)?;
    if received != expected {
        return Err(io::Error::other("other bytes came than were sent"));
    }
    Ok(())
}

fn expect_end(mut stream: &TcpStream) -> io::Result<()> {
    match stream.read(&mut [0])? {
        0 => Ok(()),
        _ => Err(io::Error::other("more bytes came than were sent")),
    }
}
