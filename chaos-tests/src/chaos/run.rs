//! The main loop of a run, and its verdict.

use std::io::Write;
use std::net::IpAddr;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime};

use super::oracle::arrivals::Arrivals;
use super::oracle::writes::Writes;
use super::report::{Report, Verdict};
use super::scenario::{Results, Scenario};
use super::schedule::Schedule;
use super::service::Service;
use super::short_connections::ShortConnections;
use super::writers::{self, StopWriters, Workload};
use super::{Control, Length, RunConfig};
use crate::cluster::FaultyPart;
use crate::lab::truth;
use crate::wait::StopOnDrop;
use crate::{Cluster, descriptors};

/// Client numbers of the short connections. `TIME_WAIT` limits each source port to one connection a minute.
const SHORT_CONNECTION_CLIENTS: Range<u8> = 21..32;

/// Runs a schedule, and writes progress and violations to `journal`. Needs root, and moves the calling thread into a
/// network namespace.
///
/// If a step times out, the run ends with a verdict on the results so far.
///
/// # Panics
/// When the cluster and its clients cannot be set up.
pub fn run(config: &RunConfig, journal: &mut dyn Write) -> Report {
    record(config, journal).0
}

/// [`run`], which also returns the trace of its negative control, for [`replay`].
pub fn record(config: &RunConfig, journal: &mut dyn Write) -> (Report, String) {
    descriptors::allow_all();
    let since = SystemTime::now();
    let mut cluster = Cluster::start_on_hardware(config.nodes, config.control.and_then(Control::part));
    let schedule = Schedule::new(config.seed, config.faults);
    let service = Service::start(&cluster, schedule.set());
    let clients = SHORT_CONNECTION_CLIENTS.map(|number| IpAddr::V4(cluster.addresses().client(number)));
    let short_connections = ShortConnections::new(
        service.listeners(&cluster),
        clients.collect(),
        config.load.arrivals_per_s,
    );
    let workload = Workload::new(&cluster);
    let writers: Vec<_> = (0..cluster.size())
        .map(|node| (cluster.api(node), config.seed ^ node as u64))
        .collect();
    let (workload, short_connections) = (&workload, &short_connections);
    let (mut scenario, lasted, mut is_complete) = std::thread::scope(|scope| {
        let _end = StopWriters(workload);
        let _gone = StopOnDrop(&short_connections.ended);
        for (api, seed) in &writers {
            scope.spawn(|| workload.work(api, *seed));
        }
        let mut scenario = Scenario::set_up(&cluster, (config, schedule), (&service, short_connections));
        for thread in short_connections.threads() {
            scope.spawn(move || short_connections.connect_loop(thread));
        }
        let began = Instant::now();
        let is_complete = run_steps(config, &mut scenario, &mut cluster, workload, journal);
        // Rates exclude the time in which no node was available.
        let served_for = began.elapsed().saturating_sub(scenario.results.downtime);
        (scenario, served_for, is_complete)
    });
    scenario.check_arrivals();
    let mut writes = Writes::default();
    if is_complete {
        let ended = catch_unwind(AssertUnwindSafe(|| {
            writes = workload.history.check(&writers::values(&cluster.api(0)));
            scenario.end(&cluster, journal);
            if config.control.is_none() {
                let wrong = truth::violations(&cluster.api(0), since, cluster.last_kill());
                scenario.results.violations.extend(wrong);
            }
        }));
        is_complete = ended.is_ok();
        if !is_complete {
            note(journal, "the final checks did not finish");
        }
        let tries = workload.tries.load(Ordering::Relaxed);
        note(
            journal,
            &format!("figure: {} of {tries} writes acknowledged", writes.acknowledged),
        );
    }
    log_results(journal, &scenario.results, &writes, lasted);
    let mut report = summarize(config, &scenario.results, scenario.sessions(), &writes, lasted);
    if !is_complete && report.verdict == Verdict::Ok {
        report.verdict = Verdict::Unknown;
    }
    (report, scenario.results.trace)
}

/// Passes a trace from [`record`] to the oracles. A trace without a violation gives the verdict `unknown`.
///
/// # Errors
/// The trace is malformed.
pub fn replay(config: &RunConfig, trace: &str, journal: &mut dyn Write) -> serde_json::Result<Report> {
    let (mut results, writes) = (Results::default(), Writes::default());
    for (number, line) in (1..).zip(trace.lines()) {
        results.observe(serde_json::from_str(line)?, &format!("in line {number}"));
    }
    log_results(journal, &results, &writes, Duration::ZERO);
    Ok(summarize(config, &results, 0, &writes, Duration::ZERO))
}

/// Runs steps until the configured length, or until the control is caught. Returns `false` if a step did not finish.
fn run_steps(
    config: &RunConfig,
    scenario: &mut Scenario<'_>,
    cluster: &mut Cluster,
    workload: &Workload,
    journal: &mut dyn Write,
) -> bool {
    let began = Instant::now();
    let mut steps = 0;
    while match config.length {
        Length::Steps(count) => steps < count,
        Length::Time(time) => began.elapsed() < time,
    } {
        let step = scenario.schedule.next().expect("a schedule has no end");
        note(
            journal,
            &format!(
                "{} s, step {steps}: {step:?}, the set is {:?}",
                began.elapsed().as_secs(),
                scenario.schedule.set()
            ),
        );
        let before = scenario.results.flows.clone();
        let attempt = AssertUnwindSafe(|| scenario.run_step(cluster, workload, (steps, step)));
        let Ok(unplanned) = catch_unwind(attempt) else {
            note(journal, &format!("step {steps} did not finish"));
            // Unscheduled losses in this step are unknown. Negative controls get no excuse.
            if config.control.is_none() {
                scenario.results.flows.excuse_since(&before);
            }
            return false;
        };
        if !unplanned.is_empty() {
            note(journal, &format!("unscheduled node losses: {unplanned:?}"));
        }
        steps += 1;
        let is_caught = |control| scenario.results.has_caught(control);
        if config.control.is_some_and(is_caught) {
            break;
        }
    }
    true
}

impl Results {
    /// Whether an oracle has caught the control's bug.
    fn has_caught(&self, control: Control) -> bool {
        match control {
            Control::Part(FaultyPart::PinsOff | FaultyPart::GraceOff | FaultyPart::SeedsDiffer) => self.flows.moved > 0,
            Control::DeletedSessions => self.flows.moved > 0 || self.reasons.without_cause > 0,
            Control::Part(
                FaultyPart::OwnClock | FaultyPart::StaleReads | FaultyPart::EveryNodeOwns | FaultyPart::NoNodeOwns,
            ) => !self.violations.is_empty(),
            Control::Part(FaultyPart::ClosedForChanges) => self.arrivals.lost > 0,
            Control::Part(FaultyPart::ReplicationOff) => self.forwarded_lost > 0,
            // Leaks are checked at the end of the run.
            Control::Part(FaultyPart::DescriptorsKept) => false,
        }
    }
}

/// Writes violations and statistics to the journal.
fn log_results(journal: &mut dyn Write, results: &Results, writes: &Writes, lasted: Duration) {
    let arrivals = &results.arrivals;
    let examples = [
        &results.flows.examples,
        &arrivals.examples,
        &results.violations,
        &writes.faults,
    ];
    for line in examples.into_iter().flatten().chain(results.reasons.examples.values()) {
        note(journal, &format!("broken: {line}"));
    }
    let flows = &results.flows;
    note(
        journal,
        &format!(
            "figure: flow probes: {} kept their endpoint, {} moved after its removal, {} moved after unscheduled \
             losses, {} were violations ({} per million), {} had no previous endpoint",
            flows.kept,
            flows.reselected,
            flows.disturbed,
            flows.moved,
            flows.moved_per_million(),
            flows.begun
        ),
    );
    let Arrivals { served, excused, .. } = arrivals;
    let rate = served / lasted.as_secs().max(1);
    note(
        journal,
        &format!("figure: {served} new connections served, {rate} a second; {excused} were lost with their node"),
    );
    let ended = results
        .reasons
        .ended
        .iter()
        .map(|(reason, count)| format!("{reason} {count}"));
    let ended: Vec<String> = ended.collect();
    note(
        journal,
        &format!("figure: sessions that ended, by reason: {}", ended.join(", ")),
    );
}

fn summarize(config: &RunConfig, results: &Results, held: usize, writes: &Writes, lasted: Duration) -> Report {
    let held = u64::try_from(held).expect("the number fits");
    let arrivals = &results.arrivals;
    let moved = results.flows.moved + results.cut + results.forwarded_lost + arrivals.lost;
    let is_violated = !results.violations.is_empty()
        || moved > 0
        || results.reasons.without_cause > 0
        || writes.lost > 0
        || !writes.faults.is_empty();
    let was_tried = results.changes > 0
        && covers_faults(results)
        && results.flows.kept > 0
        && writes.acknowledged > 0
        && reached_rate(config, arrivals.served, lasted);
    Report {
        seed: config.seed,
        operations: results.changes + writes.acknowledged,
        faults: results.faults.clone(),
        sessions: held + arrivals.served,
        moved,
        lost_writes: writes.lost,
        unknown: writes.unknown,
        verdict: match (is_violated, was_tried) {
            (true, _) => Verdict::Violated,
            (false, true) => Verdict::Ok,
            (false, false) => Verdict::Unknown,
        },
    }
}

/// Whether flows were compared after at least one fault, and after each kind that was injected more than twice.
fn covers_faults(results: &Results) -> bool {
    let clear = &results.tested_faults;
    let mut often = results.faults.iter().filter(|(_, count)| **count > 2);
    !clear.is_empty() && often.all(|(fault, _)| clear.contains(fault))
}

/// Whether 90 % of the target connection rate was reached. A run of a few steps needs only one connection.
fn reached_rate(config: &RunConfig, served: u64, lasted: Duration) -> bool {
    let rate_per_s = u64::from(config.load.arrivals_per_s);
    let least = match config.length {
        Length::Steps(_) => rate_per_s.min(1),
        Length::Time(_) => rate_per_s * lasted.as_secs() * 9 / 10,
    };
    served >= least
}

/// Writes a line, ignoring errors.
pub(super) fn note(journal: &mut dyn Write, line: &str) {
    writeln!(journal, "{line}").ok();
}
