//! Prints the CPU time that user space spends on a short forwarded connection, as a Markdown table. Needs root.
//!
//! The arguments are the rates to offer, in connections a second. The nodes have metrics and an access log. The connections
//! are put into the table without packets, and the replication stream is passed by function calls, so it lacks TLS and the network.

#[path = "../src"]
#[expect(dead_code, reason = "the library uses the rest")]
mod library {
    pub(crate) mod abi;
}
#[path = "../src/kernel"]
#[expect(dead_code, reason = "the library uses the rest")]
mod kernel {
    pub(crate) mod mapped;
    pub(crate) mod slots;
    pub(crate) mod timings;
}
#[path = "../tests"]
#[expect(dead_code, reason = "the tests use the rest")]
mod tests {
    pub(crate) mod bed;
}
#[path = "shared/feed.rs"]
mod feed;

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, Write};
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{array, env, fs, thread};

use guideway_accounting::{AccessLogConfig, AccessLogSink, AccessLogTarget, Accounting};
use guideway_forwarding::{HostProblem, Observer, Report};
use guideway_plan::node::Protocol;
use guideway_plan::plan::ClientSettings;
use guideway_plan::values::ForwardingMode;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use rustix::time::{ClockId, clock_gettime};

use self::feed::{Feed, mapping};
use self::library::abi;
use self::tests::bed::{Node, mode, plan, pool, socket};

const DEFAULT_TABLE: u32 = 262_144;
const LOAD: Duration = Duration::from_secs(10);
const PULL_INTERVAL: Duration = Duration::from_millis(200);
/// Longer than the last DirectReturn connection needs to end.
const LAST_LINES: Duration = Duration::from_secs(7);

type Result<T> = std::result::Result<T, Box<dyn Error>>;

#[derive(Debug, Default)]
struct LineCount(AtomicUsize);

impl AccessLogSink for LineCount {
    fn send(&self, lines: &[u8]) {
        // A sum of bytes is vectorized, so that the count adds little to the writer's time.
        let ends = |chunk: &[u8]| {
            chunk
                .iter()
                .fold(0, |sum: u8, byte| sum.wrapping_add((*byte == b'\n').into()))
        };
        let count = lines.chunks(4096).map(|chunk| usize::from(ends(chunk))).sum();
        self.0.fetch_add(count, Relaxed);
    }
}

/// Notes the CPU time that reports take outside the sweep's thread.
struct TimedAccounting(Accounting, Arc<Mutex<Duration>>);

impl Observer for TimedAccounting {
    fn report(&self, reports: &[Report]) {
        let mut time = Duration::ZERO;
        timed(&mut time, || self.0.report(reports));
        if thread::current().name() != Some("forwarding")
            && let Ok(mut sum) = self.1.lock()
        {
            *sum += time;
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "paces the load and the pulls")]
fn pause(time: Duration) {
    thread::park_timeout(time);
}

/// The CPU time of each thread with this name, by its ID.
fn thread_times(name: &str) -> Result<BTreeMap<u32, Duration>> {
    let mut times = BTreeMap::new();
    for task in fs::read_dir("/proc/self/task")? {
        let task = task?;
        if fs::read_to_string(task.path().join("comm"))?.trim() == name {
            let figures = fs::read_to_string(task.path().join("schedstat"))?;
            let time = Duration::from_nanos(figures.split(' ').next().unwrap_or_default().parse()?);
            times.insert(task.file_name().to_string_lossy().parse()?, time);
        }
    }
    Ok(times)
}

/// Adds the CPU time of some work to `sum`.
fn timed<T>(sum: &mut Duration, work: impl FnOnce() -> T) -> T {
    let cpu_time = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    let (began, result) = (cpu_time(), work());
    *sum += cpu_time() - began;
    result
}

/// Does what a node's tokio workers do. Returns the CPU time of the owner's and of the peer's.
fn work(owner: &Node, peer: Option<&Node>, metrics: &PrometheusHandle, is_done: &AtomicBool) -> [Duration; 2] {
    let [mut of_owner, mut of_peer] = [Duration::ZERO; 2];
    while !is_done.load(Relaxed) {
        timed(&mut of_owner, || metrics.run_upkeep());
        if let Some(peer) = peer {
            timed(&mut of_owner, || owner.pull_from(peer));
            peer.enter();
            while peer.forwarder.pull(owner.id).is_some_and(|pull| {
                let response = timed(&mut of_owner, || owner.forwarder.answer(&pull.request));
                timed(&mut of_peer, || peer.forwarder.receive(&pull, response.as_deref()))
            }) {}
        }
        let busy = peer.and_then(|peer| peer.forwarder.busy_interval());
        pause(busy.unwrap_or(PULL_INTERVAL));
    }
    [of_owner, of_peer]
}

/// Returns the connections that were offered, those that the owner had room for, and those that the peer had room for.
fn offer(rate: u32, is_nat: bool, owner: &Feed, peer: Option<&Feed>) -> [usize; 3] {
    let (began, mut numbers, mut counts) = (Instant::now(), 0.., [0; 3]);
    while began.elapsed() < LOAD {
        if f64::from(numbers.start) > began.elapsed().as_secs_f64() * f64::from(rate) {
            pause(Duration::from_millis(1));
            continue;
        }
        let mappings = array::from_fn(|_| mapping(numbers.next().unwrap_or_default(), is_nat));
        counts[0] += mappings.len();
        counts[2] += peer.map_or(mappings.len(), |peer| peer.replicate(&mappings));
        counts[1] += owner.connect_and_close(&mappings);
    }
    counts
}

/// Also returns the time of its reports.
fn start(
    number: u8,
    (forwarding, slots): (ForwardingMode, u32),
    log: &Path,
    lines: &Arc<LineCount>,
) -> Result<(Node, Arc<Mutex<Duration>>)> {
    let accounting = Accounting::new(&AccessLogConfig {
        target: AccessLogTarget::File(log.join(number.to_string())),
        sink: Some(Arc::clone(lines) as _),
        ..AccessLogConfig::default()
    })?;
    let time = Arc::default();
    let observer = Arc::new(TimedAccounting(accounting, Arc::clone(&time)));
    let node = Node::start_with(number, slots, |_| observer);
    let pool = pool(true, &[1; 64], mode(forwarding));
    node.apply(&plan(socket(true, Protocol::Tcp), pool, ClientSettings::default()));
    Ok((node, time))
}

fn measure(
    rate: u32,
    (forwarding, slots): (ForwardingMode, u32),
    has_peer: bool,
    metrics: &PrometheusHandle,
) -> Result<()> {
    let (folder, lines, is_done) = (tempfile::tempdir()?, Arc::default(), AtomicBool::new(false));
    let (owner, reports) = start(1, (forwarding, slots), folder.path(), &lines)?;
    let peer = has_peer
        .then(|| start(2, (forwarding, slots), folder.path(), &lines))
        .transpose()?
        .map(|(node, _)| node);
    let (owner_feed, peer_feed) = (Feed::new(&owner)?, peer.as_ref().map(Feed::new).transpose()?);
    peer.iter().for_each(|peer| peer.pull_from(&owner));
    let mut has_problem = false;
    let ([offered, served, replicated], [workers, merges]) = thread::scope(|scope| {
        let workers = scope.spawn(|| work(&owner, peer.as_ref(), metrics, &is_done));
        let counts = offer(rate, forwarding == ForwardingMode::Nat, &owner_feed, peer_feed.as_ref());
        has_problem = (owner.forwarder.host_problems()).contains_key(&HostProblem::ConnectionRateHigh);
        let deadline = Instant::now() + LAST_LINES;
        while lines.0.load(Relaxed) < counts[1] && Instant::now() < deadline {
            pause(PULL_INTERVAL);
        }
        is_done.store(true, Relaxed);
        (counts, workers.join().unwrap_or_default())
    });
    // The owner's threads were started first.
    let mut sweeps = thread_times("forwarding")?.into_values();
    let log = thread_times("access-log")?.into_values().sum();
    let (own_sweep, peer_sweep) = (sweeps.next().unwrap_or_default(), sweeps.next().unwrap_or_default());
    let reports = reports.lock().map(|time| *time).unwrap_or_default();
    let [sweep, reports, log, workers, of_peer] =
        [own_sweep, reports, log, workers, peer_sweep + merges].map(|time| time.as_secs_f64() * 1e6 / served as f64);
    let (refused, unlogged) = (
        2 * offered - served - replicated,
        served.abs_diff(lines.0.load(Relaxed)),
    );
    let (nodes, served) = (1 + u8::from(has_peer), served as f64 / LOAD.as_secs_f64());
    Ok(writeln!(
        io::stdout(),
        "| {forwarding:?} | {nodes} | {slots} | {served:.0} | {refused} | {unlogged} | {has_problem} | {sweep:.2} | {reports:.2} | {log:.2} | {workers:.2} | {of_peer:.2} |"
    )?)
}

fn main() -> Result<()> {
    let buckets = [
        0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
    ];
    let metrics = PrometheusBuilder::new().set_buckets(&buckets)?.install_recorder()?;
    let head = "| mode | nodes | slots | served a second | without a slot | not logged | ConnectionRateHigh | sweep, µs | reports, µs | log, µs | workers, µs | peer, µs |";
    writeln!(io::stdout(), "{head}\n|---|{}", "---:|".repeat(11))?;
    for rate in env::args().skip(1) {
        let (nat, direct_return) = (ForwardingMode::Nat, ForwardingMode::DirectReturn);
        let rate = rate.parse()?;
        measure(rate, (nat, DEFAULT_TABLE), false, &metrics)?;
        measure(rate, (direct_return, DEFAULT_TABLE), false, &metrics)?;
        // Two nodes and their feeds share the machine's cores.
        measure(rate / 3, (nat, DEFAULT_TABLE), true, &metrics)?;
        // Near the limit of its table, a node must say so before it refuses a client.
        measure(rate / 3, (nat, DEFAULT_TABLE / 5), false, &metrics)?;
    }
    Ok(())
}
