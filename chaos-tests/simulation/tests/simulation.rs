//! No seed or saved regression violates an invariant of the pure cores, and each oracle detects a mutant.
//!
//! `GUIDEWAY_SOAK` runs many more seeds.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::thread;

use guideway_simulation::action::Action;
use guideway_simulation::hooks::Product;
use guideway_simulation::mutants::MUTANTS;
use guideway_simulation::oracle::ORACLES;
use guideway_simulation::seeds;

/// Each mutant must be detected within this many seeds.
const CONTROL_SEEDS: u64 = 60;

#[test]
fn no_seed_breaks_an_invariant() {
    let (threads, each) = if std::env::var_os("GUIDEWAY_SOAK").is_some() {
        (2, 2_000)
    } else {
        (2, 120)
    };
    let ranges: Vec<Range<u64>> = (0..threads).map(|part| part * each..(part + 1) * each).collect();
    thread::scope(|scope| {
        for seeds in ranges {
            scope.spawn(move || {
                let (total, failure) = seeds::run_all(seeds, &Product);
                assert!(failure.is_none(), "{}", describe(failure.as_ref()));
                // Guard against vacuous runs without table changes or traffic.
                assert!(
                    total.all.generations > total.seeds && total.all.datagrams > 100 * total.seeds,
                    "{total:?}"
                );
            });
        }
    });
}

#[test]
fn saved_regressions_pass() {
    for (path, actions) in load_runs("regressions") {
        let violation = seeds::run_both(&actions, &Product).err();
        assert_eq!(violation, None, "{path}");
    }
}

#[test]
fn every_mutant_is_detected() {
    thread::scope(|scope| {
        for half in MUTANTS.chunks(MUTANTS.len().div_ceil(2)) {
            scope.spawn(move || {
                for mutant in half {
                    let found = seeds::detected_by(0..CONTROL_SEEDS, mutant.hooks, mutant.detected_by);
                    let missed = mutant.detected_by.iter().find(|oracle| !found.contains_key(*oracle));
                    assert_eq!(missed, None, "{} was detected only by {found:?}", mutant.name);
                }
            });
        }
    });
}

#[test]
fn every_oracle_has_a_mutant() {
    let controlled: BTreeSet<&str> = MUTANTS.iter().flat_map(|mutant| mutant.detected_by).copied().collect();
    assert_eq!(controlled, ORACLES.into_iter().collect());
}

fn load_runs(directory: &str) -> Vec<(String, Vec<Action>)> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
    let files = std::fs::read_dir(&directory).expect("a readable directory");
    let runs = files.map(|file| {
        let path = file.expect("an entry").path();
        let text = std::fs::read_to_string(&path).expect("text");
        (
            path.display().to_string(),
            serde_json::from_str(&text).expect("actions"),
        )
    });
    runs.collect()
}

fn describe(failure: Option<&seeds::Failure>) -> String {
    failure.map_or_else(String::new, |failure| {
        let actions = serde_json::to_string(&failure.actions).expect("JSON");
        format!("seed {}: {:?}\n{actions}", failure.seed, failure.violation)
    })
}
