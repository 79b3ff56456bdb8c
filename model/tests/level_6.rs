//! Cluster level 6 is frozen: recorded logs give, entry by entry, the outcome and state that Guideway 0.1.0 computed.
//!
//! A line of `testdata/level-6/*.log` is `DIGEST PROPOSAL`. The digest covers the outcome, the snapshot records and the events
//! after that entry, as that release's `guideway-model` computed them. An empty line starts another cluster. The proposals are
//! those of this crate's scenario and property tests, selected to cover every field, condition and message that these reach.
//!
//! If this test fails, put the new behaviour behind a higher level; never record these files again.

use std::fs;
use std::path::Path;

use guideway_model::{Outcome, State, wire};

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

#[test]
fn recorded_logs_give_the_released_state() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/level-6");
    let mut entries = 0;
    for file in fs::read_dir(directory).expect("the recorded logs") {
        let path = file.expect("a directory entry").path();
        let mut state = State::default();
        for (number, line) in fs::read_to_string(&path).expect("a log").lines().enumerate() {
            if line.is_empty() {
                state = State::default();
                continue;
            }
            let (expected, json) = line.split_once(' ').expect("a digest and a proposal");
            let bytes = [&[1], json.as_bytes()].concat();
            let proposal = wire::decode_proposal(&bytes).expect("a released entry is read");
            let place = format!("{}:{}", path.display(), number + 1);
            assert!(
                wire::encode_proposal_at(6, &proposal) == bytes,
                "{place} is encoded differently now"
            );
            assert_eq!(state.check_level(&proposal.command), Ok(()), "{place}");
            let outcome = state.apply(proposal);
            assert!(
                digest(&outcome, &state) == expected,
                "{place}: this entry gives another outcome or state than in 0.1.0. The outcome is now {outcome:?}"
            );
            entries += 1;
        }
        assert_eq!(state.level(), 6);
    }
    assert!(entries > 1000, "only {entries} entries");
}
