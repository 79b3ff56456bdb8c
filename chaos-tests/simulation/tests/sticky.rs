//! A client with ClientIP affinity keeps its endpoint through any change or node loss, as long as the endpoint accepts
//! new sessions. Missing pins or grace tables are detected.

use guideway_simulation::hooks::{Hooks, Product};
use guideway_simulation::mutants::MUTANTS;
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
