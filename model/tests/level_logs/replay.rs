//! Replays the recorded logs of a released cluster level; `level_6.rs` describes their format.

use std::fs;
use std::path::{Path, PathBuf};

use guideway_model::{Outcome, State, wire};

/// The logs of a level, sorted.
pub(crate) fn logs(level: u32) -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("testdata/level-{level}"));
    let entries = fs::read_dir(directory).expect("the recorded logs");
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

/// FNV-1a, 64 bits: stable by definition.
pub(crate) fn digest(outcome: &Outcome, state: &State) -> String {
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
