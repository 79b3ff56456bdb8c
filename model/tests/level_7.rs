//! Cluster level 7 is frozen: recorded logs give, entry by entry, the outcome and state that Guideway 0.2.0 computed.
//!
//! `testdata/level-7/*.log` have the format that `level_6.rs` describes. Some clusters start at level 6 and are finalized.
//! `forwarding.log`, `key-rotation.log` and `kinds.log` add the commands and fields that the scenario tests do not reach.
//! A line of `finalize.txt` is `DIGEST LOG CLUSTER`: the digest after finalizing that cluster of a level-6 log.
//!
//! If a test fails, put the new behaviour behind a higher level; never record these files again.

#[path = "level_logs/replay.rs"]
mod replay;

use std::fs;

use guideway_model::{Command, Proposal, State};

#[test]
fn recorded_logs_give_the_released_state() {
    let entries = replay::check(7, 2);
    assert!(entries > 1000, "only {entries} entries");
}

#[test]
fn finalizing_level_6_gives_the_released_state() {
    let digests = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/level-7/finalize.txt");
    let digests = fs::read_to_string(digests).expect("the recorded digests");
    let mut expected = digests.lines();
    for path in replay::logs(6) {
        let name = path.file_name().expect("a file name").display();
        for (cluster, number) in fs::read_to_string(&path).expect("a log").split("\n\n").zip(1..) {
            let mut state = State::default();
            for line in cluster.lines() {
                let (_, json) = line.split_once(' ').expect("a digest and a proposal");
                state.apply(serde_json::from_str(json).expect("a proposal"));
            }
            let outcome = state.apply(Proposal {
                time: state.time(),
                command: Command::Finalize { level: 7 },
            });
            let actual = format!("{} {name} {number}", replay::digest(&outcome, &state));
            assert_eq!(Some(actual.as_str()), expected.next());
        }
    }
    assert_eq!(expected.next(), None);
}
