//! The released cluster levels are frozen: recorded logs give, entry by entry, the outcome and state that the release computed.
//!
//! A line of `model/testdata/level-LEVEL/*.log` is `DIGEST PROPOSAL`. The digest covers the outcome, the snapshot records and the events
//! after that entry. An empty line starts another cluster, which may begin at a lower level and be finalized. The proposals are those of
//! the scenario and property tests, selected to cover every field, condition and message that these reach.
//!
//! A line of `finalize-LEVEL.txt` is `DIGEST LOG CLUSTER`: the digest after finalizing that cluster of an earlier level's log.
//!
//! If a test fails, put the new behaviour behind a higher level; never record these files again.

use std::fs;
use std::path::{Path, PathBuf};

use guideway_state::{Command, Outcome, Proposal, State, wire};

#[test]
fn level_6_gives_the_released_state() {
    check(6, 1);
}

#[test]
fn level_7_gives_the_released_state() {
    check(7, 2);
}

#[test]
fn level_8_gives_the_released_state() {
    check(8, 3);
}

#[test]
fn level_9_gives_the_released_state() {
    check(9, 4);
}

#[test]
fn level_10_gives_the_released_state() {
    check(10, 5);
}

#[test]
fn level_11_gives_the_released_state() {
    check(11, 6);
}

#[test]
fn level_12_gives_the_released_state() {
    check(12, 7);
}

#[test]
fn finalizing_level_6_gives_the_released_state() {
    check_finalize(6);
}

#[test]
fn finalizing_level_7_gives_the_released_state() {
    check_finalize(7);
}

#[test]
fn finalizing_level_8_gives_the_released_state() {
    check_finalize(8);
}

#[test]
fn finalizing_level_9_gives_the_released_state() {
    check_finalize(9);
}

#[test]
fn finalizing_level_10_gives_the_released_state() {
    check_finalize(10);
}

#[test]
fn finalizing_level_11_gives_the_released_state() {
    check_finalize(11);
}

const LAST_RELEASED: u32 = 12;

fn directory(level: u32) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../testdata/level-{level}"))
}

/// The logs of a level, sorted.
fn logs(level: u32) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory(level)).expect("the recorded logs");
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("a directory entry").path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    paths.sort();
    paths
}

/// Checks the encoding and the digest of every entry of a level.
fn check(level: u32, wire_version: u8) {
    let mut entries = 0;
    for path in logs(level) {
        let mut state = State::default();
        for (number, line) in fs::read_to_string(&path).expect("a log").lines().enumerate() {
            if line.is_empty() {
                state = State::default();
                continue;
            }
            let (expected, json) = line.split_once(' ').expect("a digest and a proposal");
            let bytes = [&[wire_version], json.as_bytes()].concat();
            let proposal = wire::decode_proposal(&bytes).expect("a released entry is read");
            let place = format!("{}:{}", path.display(), number + 1);
            assert!(
                wire::encode_proposal_at(level, &proposal) == bytes,
                "{place} is encoded differently now"
            );
            let outcome = state.apply(proposal);
            assert!(
                digest(&outcome, &state) == expected,
                "{place}: this entry gives another outcome or state than in the release. The outcome is now {outcome:?}"
            );
            entries += 1;
        }
        assert_eq!(state.level(), level);
    }
    assert!(entries > 1000, "only {entries} entries");
}

/// Finalizes each cluster of a level's logs at each later released level, and checks the digests.
fn check_finalize(from: u32) {
    let mut clusters = Vec::new();
    for path in logs(from) {
        let name = path.file_name().expect("a file name").display();
        for (cluster, number) in fs::read_to_string(&path).expect("a log").split("\n\n").zip(1..) {
            let mut state = State::default();
            for line in cluster.lines() {
                let (_, json) = line.split_once(' ').expect("a digest and a proposal");
                state.apply(serde_json::from_str(json).expect("a proposal"));
            }
            clusters.push((format!("{name} {number}"), state));
        }
    }
    for to in from + 1..=LAST_RELEASED {
        let digests = fs::read_to_string(directory(to).join(format!("finalize-{from}.txt"))).expect("the digests");
        assert_eq!(digests.lines().count(), clusters.len());
        for ((name, state), expected) in clusters.iter().zip(digests.lines()) {
            let mut state = state.clone();
            let outcome = state.apply(Proposal {
                time: state.time(),
                command: Command::Finalize { level: to },
            });
            assert_eq!(
                format!("{} {name}", digest(&outcome, &state)),
                expected,
                "to level {to}"
            );
        }
    }
}

/// FNV-1a, 64 bits: stable by definition.
fn digest(outcome: &Outcome, state: &State) -> String {
    let events = state
        .events()
        .map(|event| format!("{} {}", event.time.0, variant(&event.what)).into_bytes());
    let outcome = serde_json::to_vec(outcome).expect("JSON");
    let bytes = std::iter::once(outcome)
        .chain(state.snapshot_records())
        .chain(events)
        .flatten();
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    });
    format!("{hash:016x}")
}

/// Name of an enum's variant.
fn variant(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}")
        .chars()
        .take_while(char::is_ascii_alphanumeric)
        .collect()
}
