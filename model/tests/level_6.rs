//! Cluster level 6 is frozen: recorded logs give, entry by entry, the outcome and state that Guideway 0.1.0 computed.
//!
//! A line of `testdata/level-6/*.log` is `DIGEST PROPOSAL`. The digest covers the outcome, the snapshot records and the events
//! after that entry, as that release's `guideway-model` computed them. An empty line starts another cluster. The proposals are
//! those of this crate's scenario and property tests, selected to cover every field, condition and message that these reach.
//!
//! If this test fails, put the new behaviour behind a higher level; never record these files again.

#[expect(dead_code, reason = "no cluster is finalized at the first level")]
#[path = "level_logs/replay.rs"]
mod replay;

#[test]
fn recorded_logs_give_the_released_state() {
    let entries = replay::check(6, 1);
    assert!(entries > 1000, "only {entries} entries");
}
