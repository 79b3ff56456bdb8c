//! A Rebalance reaches balance with few closes or stops for the right reason, and the oracle notices when it does not.

use guideway_simulation::rebalance::{Control, Obstacle, Violation, run};

#[test]
fn balance_needs_little_more_than_the_minimum() {
    let seeds = if std::env::var_os("GUIDEWAY_SOAK").is_some() {
        1000
    } else {
        24
    };
    for seed in 0..seeds {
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
