//! Cluster level 7 is frozen: recorded logs give, entry by entry, the outcome and state that Guideway 0.2.0 computed.
//!
//! `testdata/level-7/*.log` have the format that `level_6.rs` describes. Some clusters start at level 6 and are finalized.
//! `forwarding.log`, `key-rotation.log` and `kinds.log` add the commands and fields that the scenario tests do not reach.
//! A line of `finalize.txt` is `DIGEST LOG CLUSTER`: the digest after finalizing that cluster of a level-6 log.
//!
//! If a test fails, put the new behaviour behind a higher level; never record these files again.

#[path = "level_logs/replay.rs"]
mod replay;

#[test]
fn recorded_logs_give_the_released_state() {
    let entries = replay::check(7, 2);
    assert!(entries > 1000, "only {entries} entries");
}

#[test]
fn finalizing_level_6_gives_the_released_state() {
    replay::check_finalize(6, 7, "finalize.txt");
}
