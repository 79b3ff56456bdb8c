//! A client with ClientIP affinity keeps its endpoint through any change or node loss, as long as the endpoint accepts
//! new sessions, and all nodes agree on it. Missing pins or grace tables are detected.

use guideway_simulation::hooks::{Hooks, Product};
use guideway_simulation::mutants::MUTANTS;
use guideway_simulation::sticky::agreement::{self, Settings};
use guideway_simulation::sticky::{AffinityStats, run};
use guideway_simulation::{Violation, draw};

/// The number of random actions per run.
const LENGTH: usize = 60;

const SEEDS: u64 = 100;

fn run_seed(seed: u64, hooks: &dyn Hooks) -> Result<AffinityStats, Violation> {
    run(&draw(seed, LENGTH), hooks)
}

#[test]
fn clients_keep_their_available_endpoint() {
    let (mut served, mut excused, mut pinned) = (0, 0, 0);
    for seed in 0..SEEDS {
        let visits = run_seed(seed, &Product).unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}"));
        served += visits.served;
        excused += visits.exceptions.values().sum::<u64>();
        pinned += visits.pinned;
    }
    // Guard against vacuous runs without sessions or pins.
    assert!(
        served > 50 * SEEDS && pinned > SEEDS,
        "{served} served, {pinned} pinned"
    );
    assert!(100 * excused < served, "{excused} of {served} excused");
}

#[test]
fn missing_pins_and_graces_are_detected() {
    for name in ["pins-off", "grace-off"] {
        let mutant = MUTANTS.iter().find(|mutant| mutant.name == name).expect("a mutant");
        let found = (0..SEEDS).any(|seed| run_seed(seed, mutant.hooks).is_err());
        assert!(found, "{name}");
    }
}

fn check_agreement(seed: u64, hooks: &dyn Hooks) -> Result<(), Violation> {
    let settings = Settings {
        replicates_always: seed & 1 != 0,
        is_round_robin: seed & 2 != 0,
        is_checked: seed & 4 != 0,
    };
    agreement::run(&draw(seed, LENGTH), settings, hooks)
}

#[test]
fn nodes_agree_after_any_fault() {
    let seeds = if std::env::var_os("GUIDEWAY_SOAK").is_some() {
        10_000
    } else {
        200
    };
    let failed = (0..seeds).filter_map(|seed| Some((seed, check_agreement(seed, &Product).err()?)));
    let failed = Vec::from_iter(failed.take(10));
    assert!(failed.is_empty(), "{failed:#?}");
}

/// The mode changes between a redispatch and its proposal, and the other data path follows the old pin.
#[test]
fn redispatch_is_committed_after_a_change_of_mode() {
    check_agreement(3657, &Product).expect("agreement");
}

#[test]
fn choices_that_are_never_committed_are_detected() {
    let mutant = MUTANTS
        .iter()
        .find(|mutant| mutant.name == "pins-off")
        .expect("a mutant");
    assert!((0..SEEDS).any(|seed| check_agreement(seed, mutant.hooks).is_err()));
}
