//! Decides when a direction switches between copying and splicing.
//!
//! A message costs less copied, and a transfer several times less spliced. A transfer has gaps and short ends of its sender's
//! writes, though, and each return to copying costs it a receive of full length.

/// As many bytes in one receive make a transfer bulk.
const BULK_BYTES: usize = 64 << 10;
/// A splice that brings fewer is short.
const SHORT_BYTES: usize = 16 << 10;
/// So many short splices in a row end it.
const SHORT_RUN: u8 = 4;

/// Whether what follows a receive of so many bytes is to be spliced.
pub fn begins(bytes: usize) -> bool {
    bytes >= BULK_BYTES
}

/// The short splices in a row that one direction has had.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShortSplices(u8);

impl ShortSplices {
    /// Notes a splice; gives whether what follows it is to be spliced, too.
    pub fn goes_on_after(&mut self, bytes: usize) -> bool {
        let run = if bytes < SHORT_BYTES { self.0 + 1 } else { 0 };
        self.0 = run % SHORT_RUN;
        run < SHORT_RUN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_do_not_end_a_transfer_and_messages_do() {
        let mut short = ShortSplices::default();
        for _ in 0..2 {
            for bytes in [1, 1, 1, SHORT_BYTES, 1, 1 << 20, 1, 1, SHORT_BYTES - 1] {
                assert!(short.goes_on_after(bytes), "{bytes}");
            }
            assert!(!short.goes_on_after(1));
        }
    }
}
