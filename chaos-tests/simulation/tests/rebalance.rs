//! A Rebalance reaches balance with few closes or stops for the right reason, and the oracle notices when it does not.

use std::collections::BTreeSet;
use std::ops::Range;

use guideway_simulation::rebalance::{Control, Obstacle, Violation, run};

fn seeds() -> Range<u64> {
    let is_soak = std::env::var_os("GUIDEWAY_SOAK").is_some();
    0..if is_soak { 1000 } else { 24 }
}

#[test]
fn balance_needs_little_more_than_the_minimum() {
    for seed in seeds() {
        let summary = run(seed, None, None).unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}"));
        assert_eq!(summary.status.reason, "Balanced", "seed {seed}: {summary:?}");
        assert!(summary.closed > 0, "seed {seed}: {summary:?}");
    }
}

#[test]
fn obstacles_stop_it_early() {
    for (obstacle, reason, max_percent) in [
        (Obstacle::Affinity, "Affinity", 0),
        (Obstacle::Refusing, "ErrorsRose", 20),
        (Obstacle::ClosingAtOnce, "ErrorsRose", 20),
        (Obstacle::NoReconnects, "NotReconnecting", 10),
        (Obstacle::Unresponsive, "TimedOut", 0),
        (Obstacle::Flooded, "Flooded", 0),
        (Obstacle::RouteDeleted, "RouteNotFound", 0),
    ] {
        for seed in 0..4 {
            let summary = run(seed, Some(obstacle), None);
            let summary = summary.unwrap_or_else(|violation| panic!("{obstacle:?}, seed {seed}: {violation:?}"));
            assert_eq!(summary.status.reason, reason, "{obstacle:?}, seed {seed}: {summary:?}");
            assert!(
                100 * summary.closed <= max_percent * summary.connections,
                "{obstacle:?}, seed {seed}: {summary:?}"
            );
        }
    }
}

/// The oracle also checks that nothing is closed during the recovery from any of the outages.
#[test]
fn flapping_node_stops_it_unless_it_is_balanced_in_between() {
    let reason = |seed| match run(seed, Some(Obstacle::Flapping), None) {
        Ok(summary) => summary.status.reason,
        Err(violation) => panic!("seed {seed}: {violation:?}"),
    };
    let reasons = BTreeSet::from_iter(seeds().map(reason));
    assert_eq!(Vec::from_iter(reasons), ["Balanced", "NodeFlapping"]);
}

#[test]
fn missed_counts_do_not_prolong_the_wait_for_clients_that_have_left() {
    for seed in 0..4 {
        let summary = run(seed, Some(Obstacle::MissedCounts), None);
        let summary = summary.unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}"));
        assert_eq!(summary.status.reason, "Balanced", "seed {seed}: {summary:?}");
    }
}

fn violations(control: Control) -> impl Iterator<Item = Violation> {
    (0..10).filter_map(move |seed| run(seed, None, Some(control)).err())
}

#[test]
fn missing_steering_is_detected_as_too_many_closes() {
    assert!(violations(Control::NoSteering).any(|found| matches!(found, Violation::TooManyCloses(..))));
}

#[test]
fn arbitrary_order_is_detected() {
    assert!(violations(Control::AnyOrder).any(|found| found == Violation::NotIdlest));
}
