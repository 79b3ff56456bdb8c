//! What happens at the limits of a process: descriptors, sockets, disk, panics. Each case is a process of its own,
//! since limits and recorder belong to a whole process: this program runs itself.

#[path = "bed/bed.rs"]
mod bed;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Arc;

use bed::endpoint::Endpoint;
use bed::recorder::recorded;
use bed::{DRIVERS, Port, TestBed, dial, eventually, plans, read_exactly};
use guideway_dataplane::{AccessLogTarget, Config, DataPlane, Driver, Observer};
use guideway_plan::node::{BindResult, SocketKey};
use rustix::process::{Resource, Rlimit, setrlimit};

/// Selects the child's role; unset in the parent.
const PART: &str = "GUIDEWAY_LIMITS_PART";
/// The child's only endpoint.
const ENDPOINT: &str = "GUIDEWAY_LIMITS_ENDPOINT";
/// The index of the child's driver.
const DRIVER: &str = "GUIDEWAY_LIMITS_DRIVER";

/// A test that takes a driver index.
type Case = fn(usize);

const CASES: [(&str, Case); 7] = [
    (
        "node_recovers_from_descriptor_exhaustion",
        node_recovers_from_descriptor_exhaustion,
    ),
    (
        "sudden_descriptor_exhaustion_loses_no_client",
        sudden_descriptor_exhaustion_loses_no_client,
    ),
    (
        "foreign_descriptors_reduce_capacity",
        foreign_descriptors_reduce_capacity,
    ),
    ("log_write_failure_only_drops_lines", log_write_failure_only_drops_lines),
    (
        "a_bind_that_fails_shows_in_the_gauge",
        a_bind_that_fails_shows_in_the_gauge,
    ),
    (
        "pipes_and_buffers_show_in_the_gauges",
        pipes_and_buffers_show_in_the_gauges,
    ),
    (
        "a_panic_in_a_thread_ends_the_process",
        a_panic_in_a_thread_ends_the_process,
    ),
];

/// Takes the arguments of libtest that Cargo and nextest use: `--list`, `--ignored`, and a part of a name.
fn main() {
    if let Ok(part) = std::env::var(PART) {
        return child(&part);
    }
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let has = |flag: &str| arguments.iter().any(|argument| argument == flag);
    let filter = (arguments.iter()).find(|argument| !argument.starts_with('-') && *argument != "terse");
    let is_selected = |name: &str| !has("--ignored") && filter.is_none_or(|filter| name.contains(filter));
    let cases = Vec::from_iter(CASES.iter().filter(|(name, _)| is_selected(name)));
    if has("--list") {
        return cases.iter().for_each(|(name, _)| say(&format!("{name}: test")));
    }
    for (name, case) in &cases {
        for (place, driver) in DRIVERS.iter().enumerate() {
            say(&format!("test {name} ({driver:?}) ..."));
            case(place);
        }
    }
    say(&format!("test result: ok. {} passed; 0 failed", cases.len()));
}

fn node_recovers_from_descriptor_exhaustion(driver: usize) {
    let endpoint = Endpoint::echo();
    let mut node = Node::start(driver, "descriptors", endpoint.address());
    shortage(&mut node);
}

/// Other descriptors are opened after the last measurement, just before clients connect.
fn foreign_descriptors_reduce_capacity(driver: usize) {
    let endpoint = Endpoint::echo();
    for round in 0..3 {
        let mut node = Node::start(driver, "descriptors", endpoint.address());
        node.ask(&format!("hold {}", 20 + round));
        shortage(&mut node);
    }
}

/// Starts with enough descriptors for multishot accept.
fn sudden_descriptor_exhaustion_loses_no_client(driver: usize) {
    let endpoint = Endpoint::echo();
    let mut node = Node::start(driver, "plenty", endpoint.address());
    if DRIVERS[driver] == Driver::IoUring {
        node.expect("the ring to accept", |metrics| metrics.contains_key("ring_listeners{}"));
    }
    node.ask("exhaust");
    let mut clients: Vec<TcpStream> = (0..60).map(|_| node.dial()).collect();
    node.expect("a pause", |metrics| {
        metrics.contains_key("accept_pauses_total{cause=shortage}")
    });
    node.ask("release");
    for client in &mut clients {
        client.write_all(b"x").expect("write");
        assert_eq!(read_exactly(client, 1), b"x");
    }
}

/// With more clients than file descriptors, all are eventually served and none is rejected.
fn shortage(node: &mut Node) {
    let clients: Vec<TcpStream> = (0..60).map(|_| node.dial()).collect();
    let waits = std::time::Duration::from_millis(20);
    let (mut served, mut waiting) = (Vec::new(), Vec::new());
    for mut client in clients {
        client.write_all(b"x").expect("no client is turned away");
        client.set_read_timeout(Some(waits)).expect("timeout");
        match client.read(&mut [0]) {
            Ok(1) => served.push(client),
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => waiting.push(client),
            other => panic!("neither served nor left waiting: {other:?}"),
        }
    }
    let metrics = node.metrics();
    assert!(
        !served.is_empty() && !waiting.is_empty(),
        "{} served, {} wait: {metrics:?}",
        served.len(),
        waiting.len()
    );
    assert!(metrics["accept_pauses_total{cause=shortage}"] > 0.0, "{metrics:?}");
    // Closing the served clients lets the next waiting ones in.
    served.clear();
    eventually("every client to have its turn", || {
        waiting.retain_mut(|client| match client.read(&mut [0]) {
            Ok(1) => false,
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => true,
            other => panic!("rejected while queued: {other:?}"),
        });
        if waiting.is_empty() {
            Ok(())
        } else {
            Err(format!("{} wait", waiting.len()))
        }
    });
    for _ in 0..20 {
        let mut client = node.dial();
        client.write_all(b"y").expect("write");
        assert_eq!(read_exactly(&client, 1), b"y");
    }
    let metrics = node.metrics();
    let overload = metrics.keys().find(|name| name.contains("reason=overload"));
    assert_eq!(overload, None, "{metrics:?}");
}

fn log_write_failure_only_drops_lines(driver: usize) {
    let endpoint = Endpoint::echo();
    let mut node = Node::start(driver, "full-disk", endpoint.address());
    for _ in 0..10 {
        let mut client = node.dial();
        client.write_all(b"z").expect("write");
        assert_eq!(read_exactly(&client, 1), b"z");
    }
    node.expect("ten lines dropped", |metrics| {
        metrics.get("access_log_lines_dropped_total{}") == Some(&10.0)
    });
}

fn a_bind_that_fails_shows_in_the_gauge(driver: usize) {
    let endpoint = Endpoint::echo();
    let mut node = Node::start(driver, "occupied", endpoint.address());
    node.expect("a failed bind", |metrics| {
        metrics.get("binds_failed{}") == Some(&1.0) && metrics.get("plan_generation{}") == Some(&1.0)
    });
}

fn pipes_and_buffers_show_in_the_gauges(driver: usize) {
    let flood = Endpoint::serve(|mut stream| {
        let chunk = vec![7; 1 << 20];
        while stream.write_all(&chunk).is_ok() {}
    });
    for (part, used, capacity) in [
        ("splicing", "pipes_used{}", "pipes_capacity{}"),
        ("copying", "buffer_bytes_used{}", "buffer_bytes_capacity{}"),
    ] {
        let mut node = Node::start(driver, part, flood.address());
        let client = node.dial();
        read_exactly(&client, 8 << 20);
        node.expect("something in flight", |metrics| {
            let used = metrics.get(used).copied().unwrap_or_default();
            used > 0.0 && used <= metrics[capacity]
        });
        drop(client);
        node.expect("nothing in flight, or kept", |metrics| !metrics.contains_key(used));
    }
}

fn a_panic_in_a_thread_ends_the_process(driver: usize) {
    let endpoint = Endpoint::echo();
    let mut child = spawn(driver, "panics", endpoint.address());
    let status = child.wait().expect("child");
    assert_eq!(
        status.signal(),
        Some(rustix::process::Signal::ABORT.as_raw()),
        "{status}"
    );
}

/// A data plane in a process of its own.
struct Node {
    child: Child,
    commands: Option<ChildStdin>,
    answers: BufReader<ChildStdout>,
    address: SocketAddr,
}

impl Node {
    fn start(driver: usize, part: &str, endpoint: SocketAddr) -> Node {
        let mut child = spawn(driver, part, endpoint);
        let commands = child.stdin.take();
        let mut answers = BufReader::new(child.stdout.take().expect("stdout"));
        let mut address = String::new();
        answers.read_line(&mut address).expect("the child's address");
        Node {
            child,
            commands,
            answers,
            address: address.trim().parse().expect("address"),
        }
    }

    fn dial(&self) -> TcpStream {
        dial(self.address)
    }

    fn metrics(&mut self) -> BTreeMap<String, f64> {
        serde_json::from_str(&self.ask("metrics")).expect("JSON")
    }

    fn ask(&mut self, order: &str) -> String {
        writeln!(self.commands.as_mut().expect("stdin"), "{order}").expect("order");
        let mut line = String::new();
        self.answers.read_line(&mut line).expect("answer");
        line
    }

    fn expect(&mut self, what: &str, holds: impl Fn(&BTreeMap<String, f64>) -> bool) {
        eventually(what, || {
            let metrics = self.metrics();
            if holds(&metrics) {
                Ok(())
            } else {
                Err(format!("{metrics:#?}"))
            }
        });
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The child exits when its stdin closes.
        self.commands.take();
        self.child.wait().expect("child");
    }
}

fn spawn(driver: usize, part: &str, endpoint: SocketAddr) -> Child {
    Command::new(std::env::current_exe().expect("this program"))
        .env(PART, part)
        .env(DRIVER, driver.to_string())
        .env(ENDPOINT, endpoint.to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(if part == "panics" {
            Stdio::null()
        } else {
            Stdio::inherit()
        })
        .spawn()
        .expect("child")
}

fn child(part: &str) {
    let endpoint = std::env::var(ENDPOINT).expect("endpoint").parse().expect("address");
    let port = Port::reserve();
    let key = port.loopback_key();
    let plan = plans::plan(1, &[plans::listener(key, Some(&[plans::endpoint(endpoint)]))]);
    recorded();
    let driver: usize = std::env::var(DRIVER).expect("driver").parse().expect("a place");
    let mut config = bed::config(DRIVERS[driver]);
    let mut occupant = None;
    match part {
        "descriptors" => limit_descriptors(60),
        "plenty" => limit_descriptors(10_000),
        "full-disk" => config.access_log.target = AccessLogTarget::File("/dev/full".into()),
        "occupied" => occupant = Some(std::net::TcpListener::bind(port.address()).expect("occupant")),
        "splicing" => {}
        "copying" => config.max_pipes = 0,
        "panics" => panic_in_the_observer(config, plan),
        other => panic!("no part {other}"),
    }
    let bed = TestBed::start(config);
    bed.activate(plan);
    match &occupant {
        Some(_) => drop(bed.wait_failed(key)),
        None => bed.wait_bound(),
    }
    say(&port.address().to_string());
    let mut held = Vec::new();
    for order in std::io::stdin().lines() {
        let order = order.expect("order");
        match order.split_once(' ') {
            None if order == "metrics" => say(&serde_json::to_string(&recorded().values("")).expect("JSON")),
            Some(("hold", count)) => {
                let count: usize = count.parse().expect("count");
                held.extend((0..count).map(|_| std::fs::File::open("/dev/null").expect("descriptor")));
                say("held");
            }
            None if order == "exhaust" => {
                held.extend(std::iter::from_fn(|| std::fs::File::open("/dev/null").ok()));
                held.truncate(held.len() - 20);
                say("held");
            }
            None if order == "release" => {
                held.clear();
                say("released");
            }
            _ => panic!("no order {order}"),
        }
    }
}

fn limit_descriptors(most: u64) {
    let limit = Rlimit {
        current: Some(most),
        maximum: Some(most),
    };
    setrlimit(Resource::Nofile, limit).expect("limit");
}

fn panic_in_the_observer(config: Config, plan: guideway_plan::Plan) -> ! {
    struct Panics;
    impl Observer for Panics {
        fn binds_changed(&self, _: &BTreeMap<SocketKey, BindResult>) {}
        fn plan_active(&self, _: u64) {
            panic!("an observer that panics");
        }
    }
    let plane = DataPlane::start(config, Arc::new(Panics)).expect("start");
    plane.apply(Arc::new(plan));
    eventually("the end of this process", || Err::<(), _>("still alive"));
    unreachable!("the process is ended");
}

fn say(line: &str) {
    let mut output = std::io::stdout().lock();
    writeln!(output, "{line}")
        .and_then(|()| output.flush())
        .expect("stdout");
}
