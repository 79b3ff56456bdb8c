//! No two endpoints of a Backend with `singleWriter` receive data at once, as long as the data paths check the lease and the clocks'
//! rates are within a tenth of each other.

use guideway_simulation::writer::{Settings, run};

const SEEDS: u64 = 100;

fn finds_two_writers(settings: Settings) -> bool {
    (0..SEEDS).any(|seed| run(seed, settings).is_err_and(|violation| violation.oracle == "single writer"))
}

#[test]
fn one_writer_through_drift_pauses_and_delays() {
    let seeds = if std::env::var_os("GUIDEWAY_SOAK").is_some() {
        10_000
    } else {
        SEEDS
    };
    let changes =
        (0..seeds).map(|seed| run(seed, Settings::PRODUCT).unwrap_or_else(|found| panic!("seed {seed}: {found:?}")));
    let changes: u64 = changes.sum();
    assert!(changes > 2 * seeds, "only {changes} changes of the writer");
}

#[test]
fn missing_fence_is_detected() {
    assert!(finds_two_writers(Settings {
        is_fenced: false,
        ..Settings::PRODUCT
    }));
}

#[test]
fn clocks_beyond_the_assumption_are_detected() {
    assert!(finds_two_writers(Settings {
        drift: 300,
        ..Settings::PRODUCT
    }));
}
