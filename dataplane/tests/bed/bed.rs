//! The test harness: data planes for each driver, plan builders, scripted endpoints, and clients with timeouts.
#![allow(dead_code, clippy::allow_attributes, reason = "each test target uses its own part")]

pub(crate) mod datagrams;
pub(crate) mod endpoint;
pub(crate) mod first_choice;
pub(crate) mod network;
pub(crate) mod plans;
pub(crate) mod recorder;
pub(crate) mod tls;
pub(crate) mod watched;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{ErrorKind, Read};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::num::NonZeroUsize;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use guideway_dataplane::{Config, DataPlane, Driver, Observer};
use guideway_plan::Plan;
use guideway_plan::node::{BindFailure, BindResult, SocketKey};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

/// The drivers that each test runs with.
pub(crate) const DRIVERS: [Driver; 2] = [Driver::Epoll, Driver::IoUring];

/// How long anything may take before a test fails.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Two workers, long timeouts, and immediate promotion to io_uring.
pub(crate) fn config(driver: Driver) -> Config {
    Config {
        driver,
        ring_after: 0,
        threads: NonZeroUsize::new(2).expect("two"),
        connect_timeout: TIMEOUT,
        max_sessions: Some(2000),
        ..Config::default()
    }
}

/// A data plane with a recording observer.
pub(crate) struct TestBed {
    pub(crate) plane: DataPlane,
    told: Arc<RecordingObserver>,
}

#[derive(Default)]
struct RecordingObserver {
    state: Mutex<Notifications>,
    changed: Condvar,
}

#[derive(Default)]
struct Notifications {
    generation: u64,
    binds: BTreeMap<SocketKey, BindResult>,
    walked: Vec<u64>,
    pins_needed: usize,
}

impl Observer for RecordingObserver {
    fn binds_changed(&self, binds: &BTreeMap<SocketKey, BindResult>) {
        self.state.lock().expect("state").binds.clone_from(binds);
        self.changed.notify_all();
    }

    fn plan_active(&self, generation: u64) {
        self.state.lock().expect("state").generation = generation;
        self.changed.notify_all();
    }

    fn pins_needed(&self) {
        self.state.lock().expect("state").pins_needed += 1;
        self.changed.notify_all();
    }

    fn walked(&self, generation: u64) {
        self.state.lock().expect("state").walked.push(generation);
        self.changed.notify_all();
    }
}

impl TestBed {
    pub(crate) fn start(config: Config) -> TestBed {
        let told = Arc::new(RecordingObserver::default());
        let observer: Arc<dyn Observer> = Arc::clone(&told) as _;
        TestBed {
            plane: DataPlane::start(config, observer).expect("start"),
            told,
        }
    }

    /// A data plane with one listener on 127.0.0.1; returns its address too.
    pub(crate) fn with_pool(config: Config, targets: &[plans::Share]) -> (TestBed, SocketAddr) {
        let bed = TestBed::start(config);
        let port = Port::reserve();
        bed.activate(plans::plan(1, &[plans::listener(port.loopback_key(), Some(targets))]));
        bed.wait_bound();
        (bed, port.address())
    }

    /// Applies a plan and waits until every thread runs it.
    pub(crate) fn activate(&self, plan: Plan) {
        let generation = plan.generation;
        self.plane.apply(Arc::new(plan));
        self.wait("the plan to be active", |heard| {
            (heard.generation == generation).then_some(())
        });
    }

    /// Applies a plan with a prepared generation and waits for its pin scan.
    pub(crate) fn prepare(&self, plan: Plan) {
        let prepared = plan.prepared.expect("a prepared generation");
        let before = self.scans(prepared);
        self.activate(plan);
        self.wait("the pin scan", |heard| {
            let walks = heard.walked.iter().filter(|walked| **walked == prepared).count();
            (walks > before).then_some(())
        });
        assert_eq!(self.plane.walked(), Some(prepared));
    }

    /// The number of completed scans of a generation.
    pub(crate) fn scans(&self, generation: u64) -> usize {
        let heard = self.told.state.lock().expect("state");
        heard.walked.iter().filter(|walked| **walked == generation).count()
    }

    /// The number of pin notifications.
    pub(crate) fn times_pins_needed(&self) -> usize {
        self.told.state.lock().expect("state").pins_needed
    }

    /// Waits for more than `before` pin notifications.
    pub(crate) fn wait_pins_needed(&self, before: usize) {
        self.wait("a pin notification", |heard| (heard.pins_needed > before).then_some(()));
    }

    pub(crate) fn wait_bound(&self) {
        self.wait("every socket group to listen", |heard| {
            let bound = heard.binds.values().all(|result| *result == BindResult::Bound);
            (bound && !heard.binds.is_empty()).then_some(())
        });
    }

    /// Waits until a socket group has failed to listen.
    pub(crate) fn wait_failed(&self, key: SocketKey) -> BindFailure {
        self.wait("the socket group to fail", |heard| match heard.binds.get(&key) {
            Some(BindResult::Failed(failure)) => Some(failure.clone()),
            Some(BindResult::Bound) | None => None,
        })
    }

    fn wait<T>(&self, what: &str, mut look: impl FnMut(&Notifications) -> Option<T>) -> T {
        let deadline = Instant::now() + TIMEOUT;
        let mut heard = self.told.state.lock().expect("state");
        loop {
            if let Some(found) = look(&heard) {
                return found;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            assert!(
                !left.is_zero(),
                "timed out waiting for {what}; binds: {:?}",
                heard.binds
            );
            heard = self.told.changed.wait_timeout(heard, left).expect("state").0;
        }
    }

    /// Waits until this many sessions live.
    pub(crate) fn wait_sessions(&self, count: u64) {
        eventually(&format!("{count} sessions"), || {
            let sessions = self.plane.stats().sessions;
            if sessions == count {
                Ok(())
            } else {
                Err(format!("{sessions} sessions"))
            }
        });
    }
}

/// Polls until `look` succeeds; on timeout, panics with its last error.
pub(crate) fn eventually<T, E: std::fmt::Display>(what: &str, mut look: impl FnMut() -> Result<T, E>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match look() {
            Ok(found) => return found,
            Err(last_error) => assert!(Instant::now() < deadline, "timed out waiting for {what}: {last_error}"),
        }
        #[expect(clippy::disallowed_methods, reason = "a busy loop would starve the other tests")]
        std::thread::park_timeout(Duration::from_millis(1));
    }
}

/// Binds until it gets a port that no TCP or UDP listener of this process has had, because ports identify each test's metrics.
fn with_unused_port<T>(bind: impl Fn() -> T, port: impl Fn(&T) -> u16) -> T {
    static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    let mut used = Vec::new();
    loop {
        let socket = bind();
        if GIVEN.lock().expect("ports").insert(port(&socket)) {
            return socket;
        }
        used.push(socket);
    }
}

/// A port reserved by a bound socket that allows reuse and does not listen. The reservation covers every address, because a
/// wildcard listener conflicts with another test's socket on any of them.
pub(crate) struct Port {
    port: u16,
    _holder: OwnedFd,
}

impl Port {
    pub(crate) fn reserve() -> Port {
        with_unused_port(Port::any, Port::number)
    }

    fn any() -> Port {
        let holder = rustix::net::socket(AddressFamily::INET6, SocketType::STREAM, None).expect("socket");
        sockopt::set_ipv6_v6only(&holder, false).expect("IPV6_V6ONLY");
        sockopt::set_socket_reuseaddr(&holder, true).expect("SO_REUSEADDR");
        sockopt::set_socket_reuseport(&holder, true).expect("SO_REUSEPORT");
        rustix::net::bind(&holder, &SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0))).expect("bind");
        let address = rustix::net::getsockname(&holder).expect("name");
        let address = SocketAddr::try_from(address).expect("address");
        Port {
            port: address.port(),
            _holder: holder,
        }
    }

    pub(crate) fn number(&self) -> u16 {
        self.port
    }

    pub(crate) fn address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port))
    }

    pub(crate) fn loopback_key(&self) -> SocketKey {
        plans::exactly(self.address())
    }
}

/// A client with a deadline on every read and write.
pub(crate) fn dial(address: SocketAddr) -> TcpStream {
    let family = if address.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let socket = rustix::net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None);
    dial_by(socket.expect("socket"), address)
}

/// Connects a given socket without blocking, so that even an immediate reset surfaces in the first read or write.
pub(crate) fn dial_by(socket: OwnedFd, address: SocketAddr) -> TcpStream {
    let stream = TcpStream::from(socket);
    stream.set_nonblocking(true).expect("not blocking");
    assert_eq!(
        rustix::net::connect(&stream, &address),
        Err(rustix::io::Errno::INPROGRESS)
    );
    let patience = Timespec::try_from(TIMEOUT).expect("seconds");
    let answered = || poll(&mut [PollFd::new(&stream, PollFlags::OUT)], Some(&patience));
    assert_eq!(rustix::io::retry_on_intr(answered), Ok(1), "{address} does not answer");
    stream.set_nonblocking(false).expect("blocking");
    with_deadline(stream)
}

pub(crate) fn with_deadline(stream: TcpStream) -> TcpStream {
    stream.set_read_timeout(Some(TIMEOUT)).expect("timeout");
    stream.set_write_timeout(Some(TIMEOUT)).expect("timeout");
    stream.set_nodelay(true).expect("nodelay");
    stream
}

/// Closes with RST.
pub(crate) fn reset(stream: TcpStream) {
    reset_on_close(&stream);
    drop(stream);
}

pub(crate) fn reset_on_close(stream: impl AsFd) {
    sockopt::set_socket_linger(stream, Some(Duration::ZERO)).expect("linger");
}

pub(crate) fn read_exactly(mut stream: &TcpStream, count: usize) -> Vec<u8> {
    let mut bytes = vec![0; count];
    stream.read_exact(&mut bytes).expect("bytes in time");
    bytes
}

/// How a stream ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum End {
    Fin,
    Reset,
}

/// Reads to the end of the stream.
pub(crate) fn read_to_end(mut stream: &TcpStream) -> (Vec<u8>, End) {
    let mut bytes = Vec::new();
    let mut chunk = [0; 64 << 10];
    loop {
        match stream.read(&mut chunk) {
            Ok(0) => return (bytes, End::Fin),
            Ok(count) => bytes.extend_from_slice(&chunk[..count]),
            Err(error) if error.kind() == ErrorKind::ConnectionReset => return (bytes, End::Reset),
            Err(error) => panic!("neither bytes nor an end after {} bytes: {error}", bytes.len()),
        }
    }
}

/// Pseudorandom bytes that reveal loss, duplication and reordering.
pub(crate) fn pattern(seed: u64, length: usize) -> Vec<u8> {
    let mut state = seed | 1;
    let mut bytes = Vec::with_capacity(length + 8);
    while bytes.len() < length {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    bytes.truncate(length);
    bytes
}
