//! Cluster level 9 is frozen: recorded logs give, entry by entry, the outcome and state that Guideway 0.4.0 computed.
//!
//! `testdata/level-9/*.log` have the format that `level_6.rs` describes. Those named after a log of level 8 repeat its proposals at
//! level 9. The others exercise what this level added; some of their clusters start at level 8 and are finalized.
//! `finalize-6.txt` to `finalize-8.txt` have the format that `level_7.rs` describes, for the logs of those levels.
//!
//! If a test fails, put the new behaviour behind a higher level; never record these files again.

#[path = "level_logs/replay.rs"]
mod replay;

#[test]
fn recorded_logs_give_the_released_state() {
    let entries = replay::check(9, 4);
    assert!(entries > 1000, "only {entries} entries");
}

#[test]
fn finalizing_level_6_gives_the_released_state() {
    replay::check_finalize(6, 9, "finalize-6.txt");
}

#[test]
fn finalizing_level_7_gives_the_released_state() {
    replay::check_finalize(7, 9, "finalize-7.txt");
}

#[test]
fn finalizing_level_8_gives_the_released_state() {
    replay::check_finalize(8, 9, "finalize-8.txt");
}
