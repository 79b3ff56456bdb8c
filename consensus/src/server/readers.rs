//! The decoders of peer requests, exposed for fuzzing.

use bytes::{Bytes, BytesMut};

use crate::runtime::raft_types::EntryPayload;
use crate::transport;

/// Extracts the encoded proposals from an append request.
///
/// # Errors
/// The request is malformed.
pub fn read_append(call: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    let request = transport::append::decode(Bytes::copy_from_slice(call)).map_err(|error| error.to_string())?;
    let proposals = request.entries.into_iter().filter_map(|entry| match entry.payload {
        EntryPayload::Normal(payload) => Some(payload.0.to_vec()),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    });
    Ok(proposals.collect())
}

/// Extracts the complete frames from a snapshot request that arrives `piece` bytes (at least one) at a time.
///
/// # Errors
/// A frame exceeds the size limit.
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
