//! A run: the cluster, what goes through it, and the schedule.

use std::io::Write;
use std::net::IpAddr;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::newcomers::Newcomers;
use super::oracle::arrivals::Arrivals;
use super::oracle::writes::Writes;
use super::report::{Report, Verdict};
use super::schedule::Schedule;
use super::service::Service;
use super::stage::{Found, Stage};
use super::writers::{self, Desk, EndOfWork};
use super::{Control, Length, Wanted};
use crate::cluster::FaultyPart;
use crate::wait::StopOnDrop;
use crate::{Cluster, descriptors};

/// The addresses that clients have who come and go: a port is good for one connection a minute.
const COMING_FROM: Range<u8> = 21..32;

/// Runs a schedule and judges what came of it; what is done and what is broken goes into `journal`. Needs root, and moves the calling thread into a network namespace.
///
/// Where a state does not come although everything is healed the run ends, with a verdict on what was found until then.
///
/// # Panics
/// When the cluster and its clients cannot be set up.
pub fn run(wanted: &Wanted, journal: &mut dyn Write) -> Report {
    descriptors::allow_all();
    let mut cluster = Cluster::start_on_hardware(wanted.nodes, wanted.control.and_then(Control::part));
    let schedule = Schedule::new(wanted.seed, wanted.faults);
    let service = Service::start(&cluster, schedule.set());
    let clients = COMING_FROM.map(|number| IpAddr::V4(cluster.addresses().client(number)));
    let newcomers = Newcomers::new(
        service.listeners(&cluster),
        clients.collect(),
        wanted.load.arrivals_per_s,
    );
    let desk = Desk::new(&cluster);
    let writers: Vec<_> = (0..cluster.size())
        .map(|node| (cluster.api(node), wanted.seed ^ node as u64))
        .collect();
    let (desk, newcomers) = (&desk, &newcomers);
    let (mut stage, lasted, mut is_whole) = std::thread::scope(|scope| {
        let _end = EndOfWork(desk);
        let _gone = StopOnDrop(&newcomers.ended);
        for (api, seed) in &writers {
            scope.spawn(|| desk.work(api, *seed));
        }
        let mut stage = Stage::set_up(&cluster, (wanted, schedule), (&service, newcomers));
        for thread in newcomers.threads() {
            scope.spawn(move || newcomers.come(thread));
        }
        let began = Instant::now();
        let mut steps = 0;
        let mut is_whole = true;
        while match wanted.length {
            Length::Steps(count) => steps < count,
            Length::Time(time) => began.elapsed() < time,
        } {
            let step = stage.schedule.next().expect("a schedule has no end");
            note(
                journal,
                &format!(
                    "{} s, step {steps}: {step:?}, the set is {:?}",
                    began.elapsed().as_secs(),
                    stage.schedule.set()
                ),
            );
            let before = stage.found.flows.clone();
            let acted = AssertUnwindSafe(|| stage.act(&mut cluster, desk, (steps, step)));
            let Ok(unplanned) = catch_unwind(acted) else {
                note(journal, &format!("step {steps} did not come to its end"));
                // Nobody knows which nodes were lost meanwhile. A run that must break something is excused nothing.
                if wanted.control.is_none() {
                    stage.found.flows.excuse_since(&before);
                }
                is_whole = false;
                break;
            };
            if !unplanned.is_empty() {
                note(journal, &format!("lost beside the schedule: {unplanned:?}"));
            }
            steps += 1;
            let is_caught = |control| stage.found.shows(control, &newcomers.arrivals());
            if wanted.control.is_some_and(is_caught) {
                break;
            }
        }
        // Rates are told of the time in which somebody could be served.
        let served_for = began.elapsed().saturating_sub(stage.found.shut);
        (stage, served_for, is_whole)
    });
    let mut writes = Writes::default();
    if is_whole {
        let ended = catch_unwind(AssertUnwindSafe(|| {
            writes = desk.ledger.judge(&writers::values(&cluster.api(0)));
            stage.end(&cluster, journal);
        }));
        is_whole = ended.is_ok();
        if !is_whole {
            note(journal, "the end of the run could not be judged");
        }
        let tries = desk.tries.load(Ordering::Relaxed);
        note(
            journal,
            &format!("figure: {} of {tries} writes acknowledged", writes.acknowledged),
        );
    }
    let arrivals = newcomers.arrivals();
    tell(journal, &stage.found, &writes, (&arrivals, lasted));
    let mut report = sum_up(wanted, stage, &writes, (&arrivals, lasted));
    if !is_whole && report.verdict == Verdict::Ok {
        report.verdict = Verdict::Unknown;
    }
    report
}

impl Found {
    /// Whether a control has done what it is for.
    fn shows(&self, control: Control, arrivals: &Arrivals) -> bool {
        match control {
            Control::Part(FaultyPart::PinsOff | FaultyPart::GraceOff | FaultyPart::SeedsDiffer) => self.flows.moved > 0,
            Control::ClosedByHand => self.flows.moved > 0 || self.reasons.without_cause > 0,
            Control::Part(
                FaultyPart::OwnClock | FaultyPart::StaleReads | FaultyPart::EveryNodeOwns | FaultyPart::NoNodeOwns,
            ) => !self.broken.is_empty(),
            Control::Part(FaultyPart::ClosedForChanges) => arrivals.lost > 0,
            Control::Part(FaultyPart::ReplicationOff) => self.forwarded_lost > 0,
            // Seen when all sessions have ended.
            Control::Part(FaultyPart::DescriptorsKept) => false,
        }
    }
}

/// Says what was broken, and what was seen.
fn tell(journal: &mut dyn Write, found: &Found, writes: &Writes, (arrivals, lasted): (&Arrivals, Duration)) {
    let examples = [&found.flows.examples, &arrivals.examples, &found.broken, &writes.faults];
    for line in examples.into_iter().flatten().chain(found.reasons.examples.values()) {
        note(journal, &format!("broken: {line}"));
    }
    let flows = &found.flows;
    note(
        journal,
        &format!(
            "figure: flows met their endpoint {} times; another one {} times after theirs had left the set, {} times after losses beside the \
             schedule, and {} times without an excuse: {} in a million; {} times there was none to compare with",
            flows.kept,
            flows.chosen_anew,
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
    let ended = found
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

fn sum_up(wanted: &Wanted, stage: Stage<'_>, writes: &Writes, (arrivals, lasted): (&Arrivals, Duration)) -> Report {
    let held = u64::try_from(stage.sessions()).expect("fits");
    let found = stage.found;
    let moved = found.flows.moved + found.cut + found.forwarded_lost + arrivals.lost;
    let is_broken = !found.broken.is_empty()
        || moved > 0
        || found.reasons.without_cause > 0
        || writes.lost > 0
        || !writes.faults.is_empty();
    let was_tried = found.changes > 0
        && is_proved(&found)
        && found.flows.kept > 0
        && writes.acknowledged > 0
        && have_come(wanted, arrivals.served, lasted);
    Report {
        seed: wanted.seed,
        operations: found.changes + writes.acknowledged,
        faults: found.faults,
        sessions: held + arrivals.served,
        moved,
        lost_writes: writes.lost,
        unknown: writes.unknown,
        verdict: match (is_broken, was_tried) {
            (true, _) => Verdict::Violated,
            (false, true) => Verdict::Ok,
            (false, false) => Verdict::Unknown,
        },
    }
}

/// Whether flows were compared after some fault, and after one of each kind that there was more than twice.
fn is_proved(found: &Found) -> bool {
    let clear = &found.clear_faults;
    let mut often = found.faults.iter().filter(|(_, count)| **count > 2);
    !clear.is_empty() && often.all(|(fault, _)| clear.contains(fault))
}

/// Whether nine tenths of the new connections that were wanted were served. A run of a few steps says nothing about rates.
fn have_come(wanted: &Wanted, served: u64, lasted: Duration) -> bool {
    let rate_per_s = u64::from(wanted.load.arrivals_per_s);
    let least = match wanted.length {
        Length::Steps(_) => rate_per_s.min(1),
        Length::Time(_) => rate_per_s * lasted.as_secs() * 9 / 10,
    };
    served >= least
}

/// A journal that cannot be written to is no reason to stop.
pub(super) fn note(journal: &mut dyn Write, line: &str) {
    writeln!(journal, "{line}").ok();
}
