//! The header of one connection, taken as its bytes come.

use super::{BadHeader, Header, Instead, Parsed, Transport, parse};

/// What the bytes of a connection have come to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reading {
    /// More are needed.
    More,
    /// They begin no header. Those that the reader holds are the connection's first.
    Absent(Instead),
    /// The header; of the bytes given last, so many are its own and the others the connection's first.
    Whole(Header, usize),
}

/// Takes the bytes of one connection until its header is whole.
///
/// It holds at most as many as the header may have, and looks at all of them anew with each piece: a header is short, and
/// whoever sends it byte by byte pays for each with a packet.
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

    /// Takes the next bytes. After anything but `More` it takes none.
    ///
    /// # Errors
    /// They begin as a header does, and are none.
    pub fn read(&mut self, bytes: &[u8]) -> Result<Reading, BadHeader> {
        let before = self.held.len();
        // Where nothing is held the bytes are looked at where they lie.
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
