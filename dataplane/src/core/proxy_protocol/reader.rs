//! An incremental header reader.

use super::{BadHeader, Header, Instead, Parsed, Transport, parse};

/// The result of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reading {
    /// More are needed.
    More,
    /// There is no header, and the buffered bytes are payload.
    Absent(Instead),
    /// The header, and how many bytes of the last input belong to it.
    Whole(Header, usize),
}

/// Buffers a connection's bytes until its header is complete.
///
/// The buffer is bounded by the header limit and reparsed on each read. That is cheap, since headers are short and each
/// read costs the sender a packet.
#[derive(Clone, Debug)]
pub struct HeaderReader {
    held: Vec<u8>,
    bound: usize,
}

impl HeaderReader {
    /// For a header of at most `bound` bytes.
    pub fn new(bound: usize) -> HeaderReader {
        HeaderReader {
            held: Vec::new(),
            bound,
        }
    }

    /// Consumes more bytes. Call again only after `More`.
    ///
    /// # Errors
    /// The header is malformed or too long.
    pub fn read(&mut self, bytes: &[u8]) -> Result<Reading, BadHeader> {
        let before = self.held.len();
        // Parse in place if nothing is buffered.
        if before > 0 {
            let room = (self.bound + 1).saturating_sub(before);
            self.held.extend_from_slice(&bytes[..bytes.len().min(room)]);
        }
        let looked_at = if before > 0 { self.held.as_slice() } else { bytes };
        match parse(looked_at, Transport::Stream, self.bound)? {
            Parsed::Whole(header, length) => Ok(Reading::Whole(header, length - before)),
            Parsed::Absent(instead) => {
                self.held.truncate(before);
                Ok(Reading::Absent(instead))
            }
            Parsed::Partial => {
                if before == 0 {
                    self.held.extend_from_slice(bytes);
                }
                Ok(Reading::More)
            }
        }
    }

    /// Bytes taken so far.
    pub fn held(&self) -> &[u8] {
        &self.held
    }
}
