//! Cluster level 8 is frozen: recorded logs give, entry by entry, the outcome and state that Guideway 0.3.0 computed.
//!
//! `testdata/level-8/*.log` have the format that `level_6.rs` describes. Some clusters start at a lower level and are finalized.
//! `kinds.log` and `commands.log` add the kinds, fields and commands that the scenario tests do not reach.
//! `finalize-6.txt` and `finalize-7.txt` have the format that `level_7.rs` describes, for the logs of those levels.
//!
//! If a test fails, put the new behaviour behind a higher level; never record these files again.

#[path = "level_logs/replay.rs"]
mod replay;

#[test]
fn recorded_logs_give_the_released_state() {
    let entries = replay::check(8, 3);
    assert!(entries > 1000, "only {entries} entries");
}

#[test]
fn finalizing_level_6_gives_the_released_state() {
    replay::check_finalize(6, 8, "finalize-6.txt");
}

#[test]
fn finalizing_level_7_gives_the_released_state() {
    replay::check_finalize(7, 8, "finalize-7.txt");
}
