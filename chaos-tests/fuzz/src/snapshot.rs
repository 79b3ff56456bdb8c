//! Records of a snapshot, one on each line.

use guideway_state::State;

/// An accepted snapshot round-trips.
pub(crate) fn check(bytes: &[u8]) {
    let records = bytes.split(|byte| *byte == b'\n').filter(|record| !record.is_empty());
    let Ok(state) = State::from_snapshot_records(records) else {
        return;
    };
    let written: Vec<Vec<u8>> = state.snapshot_records().collect();
    match State::from_snapshot_records(written.iter().map(Vec::as_slice)) {
        Ok(again) => assert!(
            again.snapshot_records().eq(written.iter().cloned()),
            "a state is not the same after a snapshot"
        ),
        Err(error) => panic!("a re-encoded snapshot fails to decode: {error}"),
    }
}
