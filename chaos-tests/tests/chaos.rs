//! Promise: under a schedule of changes and faults nothing is moved, lost or cut that could be kept; and where a mechanism is
//! switched off, the run says so.
//!
//! `make chaos` runs other seeds, for longer. The last line of a run is a public interface. Needs root, which makes network
//! namespaces, and the tools: ip, nft. A C compiler makes what stands between a node and its disk and clock.

use guideway_chaos_tests::chaos::{self, Control, Fault, Length, Load, Report, Schedule, Verdict, Wanted};
use guideway_chaos_tests::cluster::FaultyPart;
use serde_json::Value;

/// A seed whose first steps have a loss before a change, a loss after one, a partition and a freeze.
const SEED: u64 = 1;

const STEPS: usize = 6;

/// A run ends with the step in which its control is found out. Which step that is depends on who asks when: only a control that
/// nothing finds out takes them all.
const STEPS_OF_CONTROLS: usize = 60;

const ALL_FORWARDED_SURVIVED: &str = "figure: 100 of 100 forwarded connections survived";

#[test]
fn nothing_is_moved_lost_or_cut() {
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

/// Steps whose faults are all of [`OF_MACHINES`].
const SEED_OF_MACHINES: u64 = 98;
const STEPS_OF_MACHINES: usize = 3;

const OF_MACHINES: [Fault; 3] = [Fault::PowerCut, Fault::FullDisk, Fault::Clock];

#[test]
fn nothing_is_lost_with_power_space_or_the_time() {
    let (report, journal) = run_with(SEED_OF_MACHINES, STEPS_OF_MACHINES, None, &OF_MACHINES);
    assert_eq!(report.verdict, Verdict::Ok, "{report}\n{journal}");
    assert_eq!(report.faults.len(), OF_MACHINES.len(), "{report}\n{journal}");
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
    let (report, journal) = run_with(SEED, STEPS_OF_CONTROLS, control, &[Fault::Kill]);
    assert_found(&report, &journal, "forwarded connections were lost");
    assert!(report.moved > 0, "{report}\n{journal}");
}

#[test]
fn a_run_without_pins_is_found_out() {
    assert_moved(FaultyPart::PinsOff);
}

#[test]
fn a_run_without_graces_is_found_out() {
    assert_moved(FaultyPart::GraceOff);
}

#[test]
fn a_run_whose_nodes_hash_differently_is_found_out() {
    assert_moved(FaultyPart::SeedsDiffer);
}

#[test]
fn nodes_that_apply_the_log_each_in_its_way_are_found_out() {
    assert_broken(FaultyPart::OwnClock, "differ at index ");
}

#[test]
fn two_owners_of_an_address_are_found_out() {
    assert_broken(FaultyPart::EveryNodeOwns, "two owners of ");
}

#[test]
fn an_address_without_an_owner_is_found_out() {
    assert_broken(FaultyPart::NoNodeOwns, "no owner of ");
}

#[test]
fn reads_that_miss_what_others_have_written_are_found_out() {
    assert_broken(FaultyPart::StaleReads, "no order fits these answers");
}

#[test]
fn a_change_that_costs_connections_is_found_out() {
    assert_broken(FaultyPart::ClosedForChanges, "a new connection through node ");
}

#[test]
fn descriptors_that_stay_are_found_out() {
    // Seen when all sessions have ended, however many steps there were.
    let (report, journal) = run(SEED, STEPS, Some(Control::Part(FaultyPart::DescriptorsKept)));
    assert_found(&report, &journal, "nobody has a session, and there are 0 sessions");
}

#[test]
fn writes_that_one_node_alone_has_are_found_out() {
    let mut journal = Vec::new();
    let writes = chaos::split(&mut journal);
    let is_found = writes
        .faults
        .iter()
        .any(|fault| fault.ends_with("was acknowledged twice"));
    assert!(is_found, "{writes:?}\n{}", String::from_utf8_lossy(&journal));
}

/// The first step that moves something ends it.
fn assert_moved(part: FaultyPart) {
    let (report, journal) = run(SEED, STEPS_OF_CONTROLS, Some(Control::Part(part)));
    assert_eq!(report.verdict, Verdict::Violated, "{report}\n{journal}");
    assert!(report.moved > 0, "{report}\n{journal}");
}

/// The oracle whose words these are finds it.
fn assert_broken(part: FaultyPart, words: &str) {
    let (report, journal) = run(SEED, STEPS_OF_CONTROLS, Some(Control::Part(part)));
    assert_found(&report, &journal, words);
}

fn assert_found(report: &Report, journal: &str, words: &str) {
    assert_eq!(report.verdict, Verdict::Violated, "{report}\n{journal}");
    let found = journal
        .lines()
        .any(|line| line.starts_with("broken: ") && line.contains(words));
    assert!(found, "{report}\n{journal}");
}

#[test]
fn sessions_that_end_without_a_cause_are_found_out() {
    let (report, journal) = run(SEED, STEPS_OF_CONTROLS, Some(Control::ClosedByHand));
    assert_eq!(report.verdict, Verdict::Violated, "{report}\n{journal}");
    // By those who had them, and by what their node says of them.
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
    let wanted = Wanted {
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
    };
    let report = chaos::run(&wanted, &mut journal);
    (report, String::from_utf8_lossy(&journal).into_owned())
}
