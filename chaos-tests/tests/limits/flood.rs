//! Promise: a flood stays within a node's limits, and a well-behaved client is unaffected.
//!
//! 50 000 source addresses connect as fast as a quarter of a CPU allows. Other clients exceed their limits, stay idle,
//! send a byte at a time, or never finish a ClientHello or a PROXY header, and small datagrams request large replies.
//! `GUIDEWAY_SOAK` selects three rounds. Latency is printed, not asserted. A second test is a SYN flood.
//!
//! Needs root, which drops packets, and the tools: nft.
//!
//! The data plane's own tests check that the per-client table stays bounded.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use guideway_chaos_tests::workload::datagrams;
use guideway_chaos_tests::workload::traffic::Session;
use guideway_chaos_tests::{Cluster, backlog, descriptors, manifest, program, wait};
use serde_json::{Value, json};
use socket2::{Domain, Protocol, Socket, Type};

/// Source addresses of the flood, from 127.32.0.0, which no other test uses.
const SOURCES: u32 = 50_000;
/// Source addresses of handshakes that are never finished, 127.33.0.0/16.
const SYN_SOURCES: Range<u32> = 0x7f21_0001..0x7f22_0000;
/// SYNs per batch, and the number of SYN cookies that proves a full SYN queue.
const UNFINISHED: usize = 1000;
/// Connections of the flood that are open at a time.
const HELD: usize = 400;
/// Successful requests before the flood starts.
const QUIET: u64 = 40;
/// Sequential connections of the client that exceeds its rate limit.
const HAMMERED: usize = 200;
/// Requests of the amplification test.
const REQUESTS: u32 = 40;
/// The allowed memory growth.
const MEMORY_MIB: u64 = 192;

const ACCEPTED: &str = "guideway_dataplane_sessions_accepted_total";
const CLOSED: &str = "guideway_dataplane_sessions_closed_total";
const DROPPED: &str = "guideway_dataplane_datagrams_dropped_total";

#[test]
fn flood_is_limited_and_spares_other_clients() {
    descriptors::allow_all();
    let cluster = Cluster::start();
    let fixture = Fixture::of(&cluster);
    fixture.slow_clients();
    fixture.slow_headers();
    let before = fixture.memory_mib();
    let [flooded, stop] = [false; 2].map(AtomicBool::new);
    let asked = AtomicU64::new(0);
    let answers = |least: u64| {
        wait::until("the well-behaved client makes progress", || {
            match asked.load(Ordering::Relaxed) {
                now if now >= least => Ok(()),
                now => Err(format!("{now} answers of {least}")),
            }
        });
    };
    let [quiet, busy] = std::thread::scope(|scope| {
        let _guard = wait::StopOnDrop(&stop);
        let good_client = scope.spawn(|| fixture.good_client([&flooded, &stop], &asked));
        answers(QUIET);
        flooded.store(true, Ordering::Relaxed);
        let rounds = if std::env::var_os("GUIDEWAY_SOAK").is_some() {
            3
        } else {
            1
        };
        for _ in 0..rounds {
            fixture.flood();
        }
        fixture.exceed_limits();
        answers(asked.load(Ordering::Relaxed) + 1);
        stop.store(true, Ordering::Relaxed);
        good_client.join().expect("the well-behaved client loses no connection")
    });
    println!("a session with an answer takes {} while it is quiet", quiet.summary());
    println!("and {} during the flood", busy.summary());
    let after = fixture.memory_mib();
    assert!(
        after < before + MEMORY_MIB,
        "the flood left {after} MiB where there were {before}"
    );
    fixture.amplification();
    cluster.assert_running(&[0, 1, 2]);
}

/// The kernel switches to SYN cookies, so the node never sees the flood.
#[test]
fn syn_flood_blocks_no_client() {
    // One queue, however many processors there are.
    let cluster = Cluster::start_nodes(1, &["data.threads=1"]);
    let fixture = Fixture::of(&cluster);
    let own = cluster.addresses().client(0);
    let _filter = SynAckFilter::begin();
    let before = cookies_sent();
    let mut sources = SYN_SOURCES.cycle().map(Ipv4Addr::from_bits);
    wait::until("SYN cookies; net.ipv4.tcp_syncookies must be 1", || {
        for source in sources.by_ref().take(UNFINISHED) {
            send_syn(source, fixture.tcp);
        }
        let mut other = Session::open(fixture.tcp, own).expect("a new session beside unfinished handshakes");
        other.echo("me too").expect("it is served");
        other.end().expect("it ends in order");
        match cookies_sent() - before {
            sent if sent >= UNFINISHED => Ok(()),
            sent => Err(format!("{sent} were sent")),
        }
    });
    cluster.assert_running(&[0]);
}

/// A client's latency samples.
#[derive(Default)]
struct Latencies(Vec<Duration>);

impl Latencies {
    fn summary(mut self) -> String {
        self.0.sort();
        let at = |percent: usize| self.0.get(self.0.len() * percent / 100).copied().unwrap_or_default();
        format!("{:?} (median) and {:?} (p99 of {})", at(50), at(99), self.0.len())
    }
}

struct Fixture<'a> {
    cluster: &'a Cluster,
    tcp: SocketAddr,
    tls: SocketAddr,
    udp: SocketAddr,
    /// The listener that requires a PROXY header.
    balanced: SocketAddr,
}

impl<'a> Fixture<'a> {
    /// Creates listeners with limits, in front of an echo server and an amplifying UDP server.
    fn of(cluster: &'a Cluster) -> Fixture<'a> {
        let [tcp, tls, udp, balanced] = [(); 4].map(|()| cluster.free_port());
        let api = cluster.api(0);
        let gateway = manifest::gateway_with(
            "guarded",
            json!([
                {"name": "tcp", "port": tcp, "protocol": "TCP"},
                {"name": "tls", "port": tls, "protocol": "TLS", "hostname": "a.test", "tls": {"mode": "Passthrough"}},
                {"name": "udp", "port": udp, "protocol": "UDP"},
                {"name": "balanced", "port": balanced, "protocol": "TCP"},
            ]),
        );
        api.apply(&gateway);
        api.apply(&policy());
        let required = json!({"proxyProtocol": {"trustedCIDRs": ["127.0.0.0/8"], "timeout": "2s"}});
        api.apply(&manifest::client_traffic_policy("guarded", "balanced", required));
        let echo = echo(cluster.addresses().endpoint(0).into());
        api.apply(&manifest::backend("echo", &[echo]));
        api.apply(&manifest::backend(
            "loud",
            &[amplifier(cluster.addresses().endpoint(1).into())],
        ));
        for (kind, section, backend) in [
            ("TCPRoute", "tcp", "echo"),
            ("TLSRoute", "tls", "echo"),
            ("UDPRoute", "udp", "loud"),
            ("TCPRoute", "balanced", "echo"),
        ] {
            let mut route = manifest::route_to_backend(kind, section, "guarded", section, backend);
            if kind == "TLSRoute" {
                route["spec"]["hostnames"] = json!(["a.test"]);
            }
            api.apply(&route);
            api.wait_parent_condition(&route, "Accepted", "True", "Accepted");
        }
        api.wait_condition(&gateway, "Programmed", "True");
        let at = |port| cluster.listener(0, port);
        Fixture {
            cluster,
            tcp: at(tcp),
            tls: at(tls),
            udp: at(udp),
            balanced: at(balanced),
        }
    }

    /// Keeps one session open and opens others sequentially until stopped. Returns their latencies before and during
    /// the flood.
    fn good_client(&self, [flooded, stop]: [&AtomicBool; 2], asked: &AtomicU64) -> [Latencies; 2] {
        let mut waits = [Latencies::default(), Latencies::default()];
        let own = self.cluster.addresses().client(0);
        let mut kept = Session::open(self.tcp, own).expect("a session before the flood");
        while !stop.load(Ordering::Relaxed) {
            kept.echo("still here").expect("the session is kept");
            let place = usize::from(flooded.load(Ordering::Relaxed));
            let begun = Instant::now();
            let mut other = Session::open(self.tcp, own).expect("a new session while the flood goes on");
            other.echo("me too").expect("it is served");
            waits[place].0.push(begun.elapsed());
            asked.fetch_add(1, Ordering::Relaxed);
            // Stays within the client's rate limit.
            (0..8).for_each(|_| wait::pause());
        }
        kept.echo("to the end").expect("the session is kept");
        waits
    }

    /// Every source opens a connection and holds it briefly; 90 % must be accepted.
    fn flood(&self) {
        let accepted = || self.cluster.sample(&[0], ACCEPTED, &[("listener", "tcp")]);
        let before = accepted();
        let mut quota = Quota::quarter();
        let mut held = VecDeque::with_capacity(HELD);
        for number in 0..SOURCES {
            if number % 16 == 0 {
                quota.keep();
            }
            if held.len() == HELD {
                held.pop_front();
            }
            held.extend(dial(Ipv4Addr::from_bits(0x7f20_0001 + number), self.tcp));
        }
        wait::until("the flood to have arrived", || match accepted() - before {
            arrived if arrived >= f64::from(SOURCES) * 0.9 => Ok(()),
            arrived => Err(format!("{arrived} connections of {SOURCES}")),
        });
    }

    /// Exceeds the per-client connection limit and rate limit; both rejections are counted.
    fn exceed_limits(&self) {
        let (many, fast) = (self.cluster.addresses().client(1), self.cluster.addresses().client(2));
        let held: Vec<Socket> = (0..10).filter_map(|_| dial(many, self.tcp)).collect();
        self.wait_closed("tcp", "connection_limit");
        drop(held);
        let labels = [("listener", "tcp"), ("reason", "rate_limited")];
        wait::until("the rate limit rejects connections", || {
            for _ in 0..HAMMERED {
                // Sequential, so that the connection limit does not apply.
                Session::open(self.tcp, fast).ok();
            }
            match self.cluster.sample(&[0], CLOSED, &labels) {
                0.0 => Err("nothing is refused".to_owned()),
                _ => Ok(()),
            }
        });
    }

    fn wait_closed(&self, listener: &str, reason: &str) {
        let labels = [("listener", listener), ("reason", reason)];
        self.cluster.wait_sample(&[0], CLOSED, &labels, |count| count > 0.0);
    }

    /// Idle and byte-at-a-time clients, on the TLS and the TCP listener.
    fn slow_clients(&self) {
        let addresses = self.cluster.addresses();
        let mut silent: Vec<Socket> = (10..40)
            .flat_map(|number| [addresses.client(number); 4])
            .filter_map(|client| dial(client, self.tls))
            .collect();
        // The beginning of a ClientHello that never ends.
        for (place, socket) in silent.iter_mut().enumerate() {
            socket.write_all(&[22, 3, 1, 2, 0][..place % 5]).ok();
        }
        let mut slow: Vec<_> = (40..44)
            .map(|number| {
                let session = Session::open(self.tcp, addresses.client(number)).expect("a session");
                session.into_stream()
            })
            .collect();
        let idle: Vec<Socket> = (44..48)
            .flat_map(|number| [addresses.client(number); 8])
            .filter_map(|client| dial(client, self.tcp))
            .collect();
        // A slow client stays connected while it sends.
        for byte in b"slowly\n" {
            for stream in &mut slow {
                stream.write_all(&[*byte]).expect("the session is kept");
            }
            wait::pause();
        }
        for stream in &mut slow {
            let mut back = [0; 7];
            stream.read_exact(&mut back).expect("the endpoint answers");
            assert_eq!(&back, b"slowly\n");
        }
        silent.iter_mut().for_each(expect_end);
        self.wait_closed("tls", "hello_timeout");
        // The limit is four connections per client.
        self.wait_closed("tcp", "connection_limit");
        drop(idle);
    }

    /// Incomplete PROXY headers: absent, stalled, or sent a byte at a time.
    fn slow_headers(&self) {
        let addresses = self.cluster.addresses();
        let mut slow: Vec<Socket> = (10..40)
            .flat_map(|number| [addresses.client(number); 4])
            .filter_map(|client| dial(client, self.balanced))
            .collect();
        for (place, socket) in slow.iter_mut().enumerate() {
            socket.write_all(&b"PROXY"[..place % 6]).ok();
        }
        let mut dripping: Vec<Socket> = (0..4)
            .filter_map(|_| dial(addresses.client(40), self.balanced))
            .collect();
        let (mut sent, mut served) = (0, 0);
        wait::until("headers that come a byte at a time to be given up", || {
            // Clients with a complete header are served meanwhile.
            let mut other = dial(addresses.client(41), self.balanced).ok_or("no connection")?;
            let asked = other.write_all(b"PROXY TCP4 192.0.2.7 192.0.2.8 4711 443\r\n");
            asked.and_then(|()| other.read_exact(&mut [0; 5])).expect("a greeting");
            served += 1;
            let byte = b"PROXY UNKNOWN x".get(sent).unwrap_or(&b'x');
            sent += 1;
            dripping.retain_mut(|socket| socket.write_all(&[*byte]).is_ok());
            if dripping.is_empty() {
                Ok(())
            } else {
                Err(format!("{} go on after {sent} bytes", dripping.len()))
            }
        });
        assert!(served > 0, "no other client was served");
        slow.iter_mut().for_each(expect_end);
        self.wait_closed("balanced", "proxy_timeout");
    }

    /// One request per source port, within the client's burst limit. Replies must not exceed the amplification ratio.
    fn amplification(&self) {
        let own = self.cluster.addresses().client(5);
        let (mut sent, mut received) = (0, 0);
        let sockets: Vec<UdpSocket> = (0..REQUESTS)
            .map(|_| {
                let socket = datagrams::client(self.udp, own).expect("a socket");
                sent += socket.send(&[9; 30]).expect("a question");
                socket
            })
            .collect();
        let labels = [("listener", "udp"), ("reason", "amplification")];
        self.cluster
            .wait_sample(&[0], DROPPED, &labels, |count| count >= f64::from(REQUESTS));
        for socket in &sockets {
            socket.set_nonblocking(true).expect("a mode");
            while let Ok(length) = socket.recv(&mut [0; 4096]) {
                received += length;
            }
        }
        assert!(received <= 3 * sent, "{received} bytes for {sent}");
        // Repeated requests from one port do not validate its address.
        let client = datagrams::client(self.udp, own).expect("a socket");
        client
            .set_read_timeout(Some(Duration::from_millis(200)))
            .expect("a timeout");
        let (mut sent, mut received, mut answers) = (0, 0, 0);
        wait::until("one port to have had many answers", || {
            for question in [1, 9] {
                sent += client.send(&[question; 30]).map_err(|error| error.to_string())?;
            }
            while let Ok(length) = client.recv(&mut [0; 4096]) {
                received += length;
                answers += 1;
            }
            assert!(received <= 3 * sent, "{received} bytes for {sent}");
            if answers >= 20 {
                Ok(())
            } else {
                Err(format!("{answers} answers"))
            }
        });
    }

    /// Resident memory of the node.
    fn memory_mib(&self) -> u64 {
        let pid = self.cluster.node(0).pid;
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the node runs");
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
        kib.expect("a number of KiB") / 1024
    }
}

/// The per-client limits and the handshake timeout.
fn policy() -> Value {
    json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "ClientTrafficPolicy",
        "metadata": {"name": "guarded", "namespace": manifest::NAMESPACE},
        "spec": {
            "targetRefs": [{"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "guarded"}],
            "timeout": {"tls": {"handshakeTimeout": "2s"}},
            "connection": {
                "connectionLimit": {"perClient": 4},
                "rateLimit": {"client": {"connections": 600, "unit": "Minute", "burst": 50}},
            },
            "udp": {"amplification": {"ratio": 3}},
        },
    })
}

/// Connects; `None` on failure.
fn dial(from: Ipv4Addr, to: SocketAddr) -> Option<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::TCP)).expect("a socket");
    // Avoids `TIME_WAIT`.
    socket.set_linger(Some(Duration::ZERO)).expect("an option");
    socket
        .bind(&SocketAddr::from((from, 0)).into())
        .expect("an address of this machine");
    socket.connect_timeout(&to.into(), Duration::from_secs(5)).ok()?;
    Some(socket)
}

/// Sends a SYN and closes the socket.
fn send_syn(from: Ipv4Addr, to: SocketAddr) {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::TCP)).expect("a socket");
    socket.set_nonblocking(true).expect("a mode");
    socket
        .bind(&SocketAddr::from((from, 0)).into())
        .expect("an address of this machine");
    // EINPROGRESS.
    socket.connect(&to.into()).ok();
}

/// A firewall rule that drops SYN-ACKs to [`SYN_SOURCES`]; removed on drop.
struct SynAckFilter {
    table: String,
}

impl SynAckFilter {
    fn begin() -> SynAckFilter {
        let table = format!("guideway_test_{}_unheard", std::process::id());
        let rules = format!(
            "table inet {table} {{ chain out {{ type filter hook output priority 0; ip daddr 127.33.0.0/16 \
             tcp flags & (syn|ack) == syn|ack drop; }}; }};"
        );
        program::run_with(program::command("nft").args(["--file", "-"]), &rules)
            .unwrap_or_else(|problem| panic!("nft, which needs root: {problem}"));
        SynAckFilter { table }
    }
}

impl Drop for SynAckFilter {
    fn drop(&mut self) {
        // A leftover table affects only this test's addresses.
        program::run(program::command("nft").args(["delete", "table", "inet", &self.table])).ok();
    }
}

/// SYN cookies that the kernel has sent.
fn cookies_sent() -> usize {
    let text = std::fs::read_to_string("/proc/net/netstat").expect("procfs is readable");
    // A line of names and a line of values.
    let mut lines = text.lines().filter(|line| line.starts_with("TcpExt:"));
    let (names, values) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default());
    let mut pairs = names.split_whitespace().zip(values.split_whitespace());
    let sent = pairs.find(|(name, _)| *name == "SyncookiesSent");
    let sent = sent.and_then(|(_, value)| value.parse().ok());
    sent.expect("SYN cookies are counted")
}

/// Waits until the node closes a connection without sending data.
fn expect_end(socket: &mut Socket) {
    socket.set_read_timeout(Some(wait::DEADLINE)).expect("a timeout");
    match socket.read(&mut [0]) {
        Ok(0) => {}
        Err(error) if error.kind() == ErrorKind::ConnectionReset => {}
        other => panic!("an idle client got {other:?}"),
    }
}

/// A thread's CPU quota.
struct Quota {
    since: Instant,
}

impl Quota {
    fn quarter() -> Quota {
        Quota { since: Instant::now() }
    }

    /// Waits while the thread is over its quota.
    fn keep(&mut self) {
        // Nanoseconds on a processor come first (Documentation/scheduler/sched-stats.rst).
        let text = std::fs::read_to_string("/proc/thread-self/schedstat").expect("procfs is readable");
        let used = text.split_whitespace().next().and_then(|used| used.parse().ok());
        let used = Duration::from_nanos(used.expect("a number"));
        while used > self.since.elapsed() / 4 + Duration::from_millis(50) {
            wait::pause();
        }
    }
}

/// Starts an echo server with a thread per connection, until the process exits.
fn echo(address: IpAddr) -> SocketAddr {
    let listener = backlog::bind((address, 0)).expect("the block's addresses have free ports");
    let bound = listener.local_addr().expect("a bound socket has an address");
    std::thread::spawn(move || {
        while let Ok((mut stream, _)) = listener.accept() {
            std::thread::spawn(move || {
                let mut buffer = [0; 256];
                if stream.write_all(b"echo\n").is_err() {
                    return;
                }
                while let Ok(length @ 1..) = stream.read(&mut buffer) {
                    if stream.write_all(&buffer[..length]).is_err() {
                        return;
                    }
                }
            });
        }
    });
    bound
}

/// Starts a UDP echo server that amplifies a hundredfold if the first byte is 9.
fn amplifier(address: IpAddr) -> SocketAddr {
    let socket = UdpSocket::bind((address, 0)).expect("the block's addresses have free ports");
    let bound = socket.local_addr().expect("a bound socket has an address");
    std::thread::spawn(move || {
        let mut question = [0; 64];
        while let Ok((length, from)) = socket.recv_from(&mut question) {
            let times = if question[0] == 9 { 100 } else { 1 };
            // The flow may have ended.
            socket.send_to(&question[..length].repeat(times), from).ok();
        }
    });
    bound
}
