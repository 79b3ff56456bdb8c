//! Promise: under a schedule of changes and faults, no session moves or is cut and no write is lost. The oracles catch
//! every injected bug.
//!
//! `make chaos` runs other seeds, for longer. The last line of a run is a public interface. Needs root, which makes
//! network namespaces, a C compiler, and the tools: ip, nft.
//!
//! Most negative controls replay a trace from `chaos-tests/traces/`. `GUIDEWAY_SOAK` runs them against real clusters,
//! and `GUIDEWAY_RECORD` records the traces again.

use std::collections::BTreeSet;

use guideway_chaos_tests::chaos::{self, Control, Fault, Length, Load, Report, RunConfig, Schedule, Verdict, Victim};
use guideway_chaos_tests::cluster::FaultyPart;
use guideway_chaos_tests::repository;
use serde_json::Value;

/// A seed whose first steps have a loss before a change, a loss after one, a partition and a freeze.
const SEED: u64 = 1;

const STEPS: usize = 6;

/// An upper bound: a run ends with the step in which an oracle catches the bug, which depends on timing.
const MAX_CONTROL_STEPS: usize = 60;

const ALL_FORWARDED_SURVIVED: &str = "figure: 100 of 100 forwarded connections survived";

#[test]
fn process_and_network_faults_violate_nothing() {
    let (report, journal) = run(SEED, STEPS, None);
    assert_eq!(report.verdict, Verdict::Ok, "{report}\n{journal}");
    assert_eq!((report.moved, report.lost_writes), (0, 0), "{report}\n{journal}");
    assert!(journal.contains(ALL_FORWARDED_SURVIVED), "{report}\n{journal}");
    let line: Value = serde_json::from_str(&report.to_string()).expect("one JSON object");
    let keys: Vec<&str> = line
        .as_object()
        .expect("an object")
        .keys()
        .map(String::as_str)
        .collect();
    let mut promised = [
        "seed",
        "operations",
        "faults",
        "sessions",
        "moved",
        "lost_writes",
        "unknown",
        "verdict",
    ];
    promised.sort_unstable();
    let mut found = keys.clone();
    found.sort_unstable();
    assert_eq!(found, promised, "{line}");
    assert_eq!(
        (&line["seed"], &line["verdict"]),
        (&SEED.into(), &"ok".into()),
        "{line}"
    );
}

const HARDWARE_FAULTS: [Fault; 5] = [
    Fault::PowerCut,
    Fault::FullDisk,
    Fault::Clock,
    Fault::RestoredDisk,
    Fault::LoneStart,
];

#[test]
fn power_disk_and_clock_faults_violate_nothing() {
    // Only a follower's leader remembers what the restored disk has lost.
    let has_every_fault = |seed: &u64| {
        let steps = Schedule::new(*seed, &HARDWARE_FAULTS).take(HARDWARE_FAULTS.len());
        let faults = steps.filter_map(|step| step.fault);
        let faults = faults.filter(|fault| *fault != (Fault::RestoredDisk, Victim::Leader));
        BTreeSet::from_iter(faults.map(|(fault, _)| fault)).len() == HARDWARE_FAULTS.len()
    };
    let seed = (1..).find(has_every_fault).expect("a seed");
    let (report, journal) = run_with(seed, HARDWARE_FAULTS.len(), None, &HARDWARE_FAULTS);
    assert_eq!(report.verdict, Verdict::Ok, "{report}\n{journal}");
    assert_eq!(report.faults.len(), HARDWARE_FAULTS.len(), "{report}\n{journal}");
}

/// Afterwards no node has the flow table in which the connections were opened.
#[test]
fn forwarded_connections_survive_a_rolling_restart() {
    const FAULTS: &[Fault] = &[Fault::Rolling];
    let has_change_and_fault = |seed: &u64| {
        let first = Schedule::new(*seed, FAULTS).next();
        first.is_some_and(|step| step.change.is_some() && step.fault.is_some())
    };
    let seed = (1..100).find(has_change_and_fault).expect("most steps have both");
    let (report, journal) = run_with(seed, 1, None, FAULTS);
    // One step is too few to require `ok`: a busy machine may disturb its UDP flows, which makes the verdict `unknown`.
    assert_ne!(report.verdict, Verdict::Violated, "{report}\n{journal}");
    assert!(journal.contains(ALL_FORWARDED_SURVIVED), "{report}\n{journal}");
}

#[test]
fn forwarded_connections_are_lost_without_replication() {
    let control = Some(Control::Part(FaultyPart::ReplicationOff));
    let (report, journal) = run_with(SEED, MAX_CONTROL_STEPS, control, &[Fault::Kill]);
    assert_violation(&report, &journal, "forwarded connections were lost");
    assert!(report.moved > 0, "{report}\n{journal}");
}

#[test]
fn missing_pins_are_caught() {
    let journal = assert_moved(FaultyPart::PinsOff);
    assert!(journal.contains("the nodes disagree on "), "{journal}");
}

#[test]
fn missing_grace_period_is_caught() {
    assert_moved(FaultyPart::GraceOff);
}

#[test]
fn differing_hash_seeds_are_caught() {
    assert_moved(FaultyPart::SeedsDiffer);
}

#[test]
fn diverging_state_is_caught() {
    let (report, journal) = run(SEED, MAX_CONTROL_STEPS, Some(Control::Part(FaultyPart::OwnClock)));
    assert_violation(&report, &journal, "differ at index ");
}

#[test]
fn duplicate_address_owner_is_caught() {
    assert_caught(FaultyPart::EveryNodeOwns, "two owners of ");
}

#[test]
fn missing_address_owner_is_caught() {
    assert_caught(FaultyPart::NoNodeOwns, "no owner of ");
}

#[test]
fn stale_reads_are_caught() {
    assert_caught(FaultyPart::StaleReads, "is not linearizable");
}

#[test]
fn failed_new_connections_are_caught() {
    assert_caught(FaultyPart::ClosedForChanges, "a new connection through node ");
}

#[test]
fn file_descriptor_leak_is_caught() {
    // Leaks are checked at the end, so the run takes all its steps.
    let (report, journal) = run_recorded(FaultyPart::DescriptorsKept, STEPS);
    assert_violation(&report, &journal, "after all clients closed, there are 0 sessions");
}

#[test]
fn split_brain_is_caught() {
    let mut journal = Vec::new();
    let writes = chaos::split(&mut journal);
    let is_found = writes
        .faults
        .iter()
        .any(|fault| fault.ends_with("was acknowledged twice"));
    assert!(is_found, "{writes:?}\n{}", String::from_utf8_lossy(&journal));
}

/// Returns the journal.
fn assert_moved(part: FaultyPart) -> String {
    let (report, journal) = run_recorded(part, MAX_CONTROL_STEPS);
    assert_eq!(report.verdict, Verdict::Violated, "{report}\n{journal}");
    assert!(report.moved > 0, "{report}\n{journal}");
    journal
}

/// Asserts that the run reports a violation that contains `words`.
fn assert_caught(part: FaultyPart, words: &str) {
    let (report, journal) = run_recorded(part, MAX_CONTROL_STEPS);
    assert_violation(&report, &journal, words);
}

fn assert_violation(report: &Report, journal: &str, words: &str) {
    assert_eq!(report.verdict, Verdict::Violated, "{report}\n{journal}");
    let found = journal
        .lines()
        .any(|line| line.starts_with("broken: ") && line.contains(words));
    assert!(found, "{report}\n{journal}");
}

#[test]
fn unexplained_closes_are_caught() {
    let (report, journal) = run(SEED, MAX_CONTROL_STEPS, Some(Control::DeletedSessions));
    assert_eq!(report.verdict, Verdict::Violated, "{report}\n{journal}");
    // Both the clients and the access log must show it.
    assert!(journal.contains("broken: a session through "), "{report}\n{journal}");
    for protocol in ["tcp", "udp"] {
        let found = journal.lines().any(|line| {
            line.contains("without a cause")
                && line.contains(&format!(r#""protocol":"{protocol}""#))
                && line.contains(r#""reason":"killed""#)
        });
        assert!(found, "{protocol}: {report}\n{journal}");
    }
}

fn run(seed: u64, steps: usize, control: Option<Control>) -> (Report, String) {
    run_with(seed, steps, control, &Fault::PLAIN)
}

fn run_with(seed: u64, steps: usize, control: Option<Control>, faults: &'static [Fault]) -> (Report, String) {
    let mut journal = Vec::new();
    let report = chaos::run(&config(seed, steps, control, faults), &mut journal);
    (report, String::from_utf8_lossy(&journal).into_owned())
}

/// Replays a control's trace, unless the environment selects a live run.
fn run_recorded(part: FaultyPart, steps: usize) -> (Report, String) {
    let config = config(SEED, steps, Some(Control::Part(part)), &Fault::PLAIN);
    let path = repository::root().join(format!("chaos-tests/traces/{}.jsonl", part.name()));
    let mut journal = Vec::new();
    if std::env::var_os("GUIDEWAY_RECORD").is_some() {
        std::fs::write(&path, chaos::record(&config, &mut std::io::stderr()).1).expect("the trace can be written");
    }
    let report = match std::env::var_os("GUIDEWAY_SOAK") {
        Some(_) => chaos::run(&config, &mut journal),
        None => chaos::replay(&config, &repository::read(&path), &mut journal).expect("a valid trace"),
    };
    (report, String::from_utf8_lossy(&journal).into_owned())
}

fn config(seed: u64, steps: usize, control: Option<Control>, faults: &'static [Fault]) -> RunConfig {
    RunConfig {
        seed,
        length: Length::Steps(steps),
        control,
        nodes: 3,
        faults,
        load: Load {
            clients: 60,
            sessions: 10,
            arrivals_per_s: 30,
        },
        spared: None,
    }
}
