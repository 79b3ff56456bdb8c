//! The readers of what other members send, as plain functions: for tests that give them any bytes at all.

use bytes::{Bytes, BytesMut};

use crate::runtime::raft_types::EntryPayload;
use crate::transport;

/// The proposals in an append call, as they are encoded.
///
/// # Errors
/// What is wrong with the call.
pub fn read_append(call: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    let request = transport::append::decode(Bytes::copy_from_slice(call)).map_err(|error| error.to_string())?;
    let proposals = request.entries.into_iter().filter_map(|entry| match entry.payload {
        EntryPayload::Normal(payload) => Some(payload.0.to_vec()),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    });
    Ok(proposals.collect())
}

/// The frames of a snapshot call that arrives in pieces of this many bytes (at least one), as far as they are whole.
///
/// # Errors
/// A frame is longer than any may be.
pub fn read_frames(call: &[u8], piece: usize) -> Result<Vec<Vec<u8>>, String> {
    let (mut buffer, mut frames) = (BytesMut::new(), Vec::new());
    for piece in call.chunks(piece.max(1)) {
        buffer.extend_from_slice(piece);
        while let Some(frame) = transport::snapshot::split(&mut buffer).map_err(|error| error.to_string())? {
            frames.push(frame.to_vec());
        }
    }
    Ok(frames)
}
