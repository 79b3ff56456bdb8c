//! Floating addresses have one owner under any faults, and the oracle notices when they do not.

use guideway_simulation::ownership::{Control, Violation, run};

const STEPS: u64 = 20;

#[test]
fn every_address_has_exactly_one_owner() {
    let seeds = if std::env::var_os("GUIDEWAY_SOAK").is_some() {
        2000
    } else {
        40
    };
    let mut moves = 0;
    for seed in 0..seeds {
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
