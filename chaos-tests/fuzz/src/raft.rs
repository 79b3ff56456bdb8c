//! Peer RPC parsers: AppendEntries requests with their proposals, and snapshot frames.

use guideway_consensus::readers::{read_append, read_frames};
use guideway_state::wire::{decode_proposal, encode_proposal};

/// Each proposal in an accepted request is either rejected or round-trips.
pub(crate) fn append(bytes: &[u8]) {
    let Ok(proposals) = read_append(bytes) else { return };
    for proposal in proposals {
        let Ok(read) = decode_proposal(&proposal) else { continue };
        assert_eq!(decode_proposal(&encode_proposal(&read)), Ok(read));
    }
}

/// The frames do not depend on how the input is chunked.
pub(crate) fn frames(bytes: &[u8]) {
    let whole = read_frames(bytes, bytes.len().max(1));
    for chunk in [1, 7] {
        assert_eq!(read_frames(bytes, chunk), whole, "in chunks of {chunk} bytes");
    }
}
