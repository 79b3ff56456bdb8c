//! No sequence of edits, switchovers and faults gives two servers clients' data at once, as long as the clocks' rates are within a tenth
//! of each other. While a quorum exists and one of its nodes reaches the writer, that node gets the traffic within five seconds.

use guideway_simulation::writer::failover::{self, Change, Fault};
use guideway_simulation::writer::{Mechanism, Settings, run};

/// Each four seeds cover three nodes and two with a witness, by Layer 2 and by BGP.
const SEEDS: u64 = 40;

/// The state machine of version 0.4.0.
const LEVEL_9: Settings = Settings {
    level: 9,
    ..Settings::PRODUCT
};

fn seeds() -> u64 {
    if std::env::var_os("GUIDEWAY_SOAK").is_some() {
        4_000
    } else {
        SEEDS
    }
}

fn without(mechanism: Mechanism) -> Settings {
    Settings {
        without: Some(mechanism),
        ..Settings::PRODUCT
    }
}

fn finds_two_writers(settings: Settings) -> bool {
    (0..SEEDS).any(|seed| run(seed, settings).is_err_and(|violation| violation.oracle == "single writer"))
}

#[test]
fn one_writer_through_edits_drift_pauses_and_delays() {
    let changes =
        (0..seeds()).map(|seed| run(seed, Settings::PRODUCT).unwrap_or_else(|found| panic!("seed {seed}: {found:?}")));
    let changes: u64 = changes.sum();
    assert!(changes > 2 * seeds(), "only {changes} changes of the writer");
}

#[test]
fn clients_reach_the_writer_within_five_seconds() {
    for seed in 0..seeds() {
        let result = failover::run(seed, Settings::PRODUCT, &Fault::ALL, &Change::ALL);
        result.unwrap_or_else(|found| panic!("seed {seed}: {found:?}"));
    }
}

#[test]
fn missing_fences_are_detected() {
    assert!(finds_two_writers(without(Mechanism::Deadline)));
    assert!(finds_two_writers(without(Mechanism::LifelongFence)));
    assert!(finds_two_writers(LEVEL_9));
}

#[test]
fn clocks_beyond_the_assumption_are_detected() {
    assert!(finds_two_writers(Settings {
        drift: 300,
        ..Settings::PRODUCT
    }));
}

/// Each row is an outage or a wrong writer of version 0.4.0.
#[test]
fn missing_mechanisms_are_detected() {
    for (settings, fault, change, oracle) in [
        (
            without(Mechanism::LeaseFault),
            Fault::FullDisk,
            Change::Nothing,
            "service",
        ),
        (without(Mechanism::Relay), Fault::NoLink, Change::Nothing, "service"),
        (LEVEL_9, Fault::NoServers, Change::Demotion, "election"),
        (LEVEL_9, Fault::OthersNoServers, Change::Nothing, "service"),
        (LEVEL_9, Fault::Nothing, Change::Flapping, "service"),
        (LEVEL_9, Fault::Nothing, Change::Switchover, "switchover"),
        (LEVEL_9, Fault::Nothing, Change::SecondRoute, "edit"),
        (LEVEL_9, Fault::Nothing, Change::Replacement, "replica"),
    ] {
        let mut results = (0..16).map(|seed| failover::run(seed, settings, &[fault], &[change]));
        let is_caught =
            results.any(|result| result.is_err_and(|found| found.oracle == oracle && found.found.contains(" of ")));
        assert!(is_caught, "{fault:?}, {change:?}");
    }
}
