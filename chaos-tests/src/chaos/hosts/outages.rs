//! Opens short sessions all the time, and judges the periods in which they fail.
//!
//! Each route and address family has a client thread, and each node a thread that reads its causes while clients fail. They end
//! after [`Outages`] is dropped.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, Instant};

use super::causes;
use crate::api::Api;
use crate::lab::route::Route;
use crate::lab::site::{FAMILIES, Site};
use crate::lab::{NODES, OUTSIDE};
use crate::wait;
use crate::workload::clients::{Connection, Flow};

const INTERVAL: Duration = Duration::from_millis(200);
/// Allows one retransmission of a SYN.
const TIMEOUT: Duration = Duration::from_millis(1500);
/// Failures that are closer than this belong to one outage. With ECMP a faulty node fails only some sessions.
const GAP: Duration = Duration::from_millis(1500);
/// An outage that lasts so long needs a named cause.
const SILENCE: Duration = Duration::from_secs(5);
/// Successes in a row that show that a route works.
const STREAK: usize = 8;
const RECOVERY: Duration = Duration::from_secs(30);

pub(super) struct Outages(Arc<Mutex<Log>>);

#[derive(Default)]
struct Log {
    targets: Vec<Target>,
    /// When a node named a cause.
    named: Vec<Instant>,
    /// Causes that are left from earlier steps, and explain nothing.
    stale: BTreeSet<String>,
    served: u64,
}

#[derive(Default)]
struct Target {
    name: String,
    streak: usize,
    outages: Vec<Outage>,
}

struct Outage {
    /// When the first and the last failed attempt began.
    first: Instant,
    last: Instant,
    /// When the last failed.
    end: Instant,
    errors: BTreeSet<ErrorKind>,
}

impl Outages {
    pub(super) fn start(site: &Site, routes: &[Route]) -> Outages {
        let outages = Outages(Arc::default());
        for (route, family) in routes.iter().flat_map(|route| FAMILIES.map(|family| (route, family))) {
            let (server, client) = (route.target(family), site.host(OUTSIDE)[family]);
            let (log, index) = (Arc::downgrade(&outages.0), outages.log().targets.len());
            outages.log().targets.push(Target {
                name: format!("{} at {server}", route.name),
                ..Target::default()
            });
            let is_udp = route.protocol == "UDP";
            std::thread::spawn(move || probe(&log, index, || attempt(server, client, is_udp)));
        }
        for api in NODES.map(|node| site.lab.api(node)) {
            let log = Arc::downgrade(&outages.0);
            std::thread::spawn(move || watch_causes(&log, &api));
        }
        outages
    }

    pub(super) fn served(&self) -> u64 {
        self.log().served
    }

    pub(super) fn set_stale_causes(&self, causes: BTreeSet<String>) {
        self.log().stale = causes;
    }

    /// Waits until every route serves new sessions. Describes those that do not.
    pub(super) fn wait_for_service(&self) -> Option<String> {
        self.log().targets.iter_mut().for_each(|target| target.streak = 0);
        let began = Instant::now();
        loop {
            let log = self.log();
            // A route that fails one session in three has a streak now and then, but not all routes at once.
            let failing = log.targets.iter().filter(|target| target.streak < STREAK);
            let failing: Vec<&str> = failing.map(|target| target.name.as_str()).collect();
            if failing.is_empty() || began.elapsed() > RECOVERY {
                return (!failing.is_empty()).then(|| format!("new sessions keep failing: {}", failing.join(", ")));
            }
            drop(log);
            wait::pause();
        }
    }

    /// Judges the outages since the last call. Returns the longest, and the violations.
    pub(super) fn evaluate(&self, is_faultless: bool) -> (Duration, Vec<String>) {
        let (mut log, mut longest, mut violations) = (self.log(), Duration::ZERO, Vec::new());
        let named = std::mem::take(&mut log.named);
        for target in &mut log.targets {
            for outage in target.outages.drain(..) {
                let (name, length, errors) = (&target.name, outage.last - outage.first, &outage.errors);
                longest = longest.max(length + INTERVAL);
                if length >= SILENCE && !named.iter().any(|at| (outage.first..outage.end).contains(at)) {
                    violations.push(format!(
                        "silent failure: {name} failed for {length:.1?} with {errors:?}"
                    ));
                }
                let is_timeout = |error: &ErrorKind| matches!(error, ErrorKind::TimedOut | ErrorKind::WouldBlock);
                if is_faultless && !errors.iter().all(is_timeout) {
                    violations.push(format!("a change made new sessions of {name} fail with {errors:?}"));
                }
            }
        }
        (longest, violations)
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        lock(&self.0)
    }
}

fn lock(log: &Mutex<Log>) -> MutexGuard<'_, Log> {
    log.lock().expect("no client panics")
}

fn attempt(server: SocketAddr, client: IpAddr, is_udp: bool) -> io::Result<()> {
    match is_udp {
        true => Flow::open(server, client).map(drop),
        false => Connection::open_within(server, client, TIMEOUT)?.close(),
    }
}

fn probe(log: &Weak<Mutex<Log>>, index: usize, attempt: impl Fn() -> io::Result<()>) {
    while let Some(log) = log.upgrade() {
        let (began, result) = (Instant::now(), attempt());
        lock(&log).record(index, began, result.map_err(|error| error.kind()));
        drop(log);
        #[expect(clippy::disallowed_methods, reason = "paces a client")]
        std::thread::park_timeout(INTERVAL.saturating_sub(began.elapsed()));
    }
}

impl Log {
    fn record(&mut self, index: usize, began: Instant, result: Result<(), ErrorKind>) {
        let (target, end) = (&mut self.targets[index], Instant::now());
        match (result, target.outages.last_mut()) {
            (Ok(()), _) => (target.streak, self.served) = (target.streak + 1, self.served + 1),
            // A long-lived flow has the client's port.
            (Err(ErrorKind::AddrInUse), _) => {}
            (Err(error), Some(outage)) if began < outage.end + GAP => {
                (target.streak, outage.last, outage.end) = (0, began, end);
                outage.errors.insert(error);
            }
            (Err(error), _) => {
                target.streak = 0;
                target.outages.push(Outage {
                    first: began,
                    last: began,
                    end,
                    errors: [error].into(),
                });
            }
        }
    }

    fn is_failing(&self) -> bool {
        let mut latest = self.targets.iter().filter_map(|target| target.outages.last());
        latest.any(|outage| outage.end.elapsed() < GAP + TIMEOUT)
    }
}

fn watch_causes(log: &Weak<Mutex<Log>>, api: &Api) {
    while let Some(log) = log.upgrade() {
        let is_failing = lock(&log).is_failing();
        if is_failing && causes::read(api).is_ok_and(|causes| !causes.is_subset(&lock(&log).stale)) {
            lock(&log).named.push(Instant::now());
        }
        drop(log);
        #[expect(clippy::disallowed_methods, reason = "paces a poll")]
        std::thread::park_timeout(3 * INTERVAL);
    }
}
