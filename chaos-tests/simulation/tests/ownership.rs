//! Floating addresses have one owner under any faults, and the oracle notices when they do not.

use guideway_simulation::ownership::{Control, Violation, placement, provider, run};

const STEPS: u64 = 20;

#[test]
fn every_address_has_exactly_one_owner() {
    let seeds = if std::env::var_os("GUIDEWAY_SOAK").is_some() {
        2000
    } else {
        40
    };
    let mut moves = 0;
    // A stalled node hands over: in 847 at the moment of a check, and in 1985 without a majority.
    for seed in (0..seeds).chain([847, 1985]) {
        moves += run(seed, STEPS, None).unwrap_or_else(|failure| panic!("seed {seed}: {failure:?}"));
    }
    assert!(moves as u64 > seeds, "the faults moved only {moves} addresses");
}

fn violations(control: Control) -> impl Iterator<Item = Violation> {
    (0..50).filter_map(move |seed| Some(run(seed, STEPS, Some(control)).err()?.0))
}

#[test]
fn missing_lease_is_detected_as_two_owners() {
    assert!(violations(Control::NoLease).any(|found| matches!(found, Violation::TwoOwners(..))));
}

#[test]
fn missing_witness_is_detected_as_no_owner() {
    assert!(violations(Control::NoWitness).any(|found| matches!(found, Violation::NoOwner(_))));
}

fn seeds(short: u64) -> std::ops::Range<u64> {
    0..if std::env::var_os("GUIDEWAY_SOAK").is_some() {
        500
    } else {
        short
    }
}

#[test]
fn placement_spreads_and_avoids_a_flapping_node() {
    for seed in seeds(4) {
        assert_eq!(placement::run(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn broken_placement_is_detected() {
    let undamped = placement::run(0, Some(placement::Control::NoDamping));
    assert!(
        matches!(undamped, Err(placement::Violation::Attracted(..))),
        "{undamped:?}"
    );
    let unmoved = placement::run(0, Some(placement::Control::NoMoves));
    assert!(
        matches!(unmoved, Err(placement::Violation::NotSpread(_))),
        "{unmoved:?}"
    );
}

#[test]
fn failing_provider_gets_fewer_than_100_calls_an_hour() {
    let calls = provider::calls_in_an_outage();
    assert!((30..100).contains(&calls), "{calls}");
}

#[test]
fn provider_routes_to_the_only_holder() {
    for seed in seeds(6) {
        let calls = provider::run(seed, 6, None).unwrap_or_else(|failure| panic!("seed {seed}: {failure:?}"));
        assert!(calls > 12, "seed {seed}: only {calls} calls");
    }
}

#[test]
fn missing_repeat_is_detected_as_misrouting() {
    let mut failures = (0..20).filter_map(|seed| provider::run(seed, 6, Some(provider::Control::NoRepeat)).err());
    assert!(failures.any(|(found, _)| matches!(found, provider::Violation::Misrouted(..))));
}
