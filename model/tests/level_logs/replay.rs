//! Replays the recorded logs of a released cluster level; `level_6.rs` describes their format.

use std::fs;
use std::path::{Path, PathBuf};

use guideway_model::{Command, Outcome, Proposal, State, wire};

fn directory(level: u32) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("testdata/level-{level}"))
}

/// The logs of a level, sorted.
fn logs(level: u32) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory(level)).expect("the recorded logs");
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("a directory entry").path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    paths.sort();
    paths
}

/// Checks the encoding and the digest of every entry of a level; returns the number of entries.
pub(crate) fn check(level: u32, wire_version: u8) -> usize {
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
            assert_eq!(state.check_level(&proposal.command), Ok(()), "{place}");
            let outcome = state.apply(proposal);
            assert!(
                digest(&outcome, &state) == expected,
                "{place}: this entry gives another outcome or state than in the release. The outcome is now {outcome:?}"
            );
            entries += 1;
        }
        assert_eq!(state.level(), level);
    }
    entries
}

/// Finalizes each cluster of one level's logs at a higher level, and checks the digests in a file of that level.
pub(crate) fn check_finalize(from: u32, to: u32, file: &str) {
    let digests = fs::read_to_string(directory(to).join(file)).expect("the recorded digests");
    let mut expected = digests.lines();
    for path in logs(from) {
        let name = path.file_name().expect("a file name").display();
        for (cluster, number) in fs::read_to_string(&path).expect("a log").split("\n\n").zip(1..) {
            let mut state = State::default();
            for line in cluster.lines() {
                let (_, json) = line.split_once(' ').expect("a digest and a proposal");
                state.apply(serde_json::from_str(json).expect("a proposal"));
            }
            let outcome = state.apply(Proposal {
                time: state.time(),
                command: Command::Finalize { level: to },
            });
            let actual = format!("{} {name} {number}", digest(&outcome, &state));
            assert_eq!(Some(actual.as_str()), expected.next());
        }
    }
    assert_eq!(expected.next(), None);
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
