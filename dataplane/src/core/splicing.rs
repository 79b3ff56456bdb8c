//! Decides when a direction switches between copying and splicing.
//!
//! Copying is cheaper for small messages, and splicing is several times cheaper for bulk transfers. Transfers also have
//! occasional short reads, and each return to copying costs a full-size receive, so the switch has hysteresis.

/// A receive of this size starts splicing.
const BULK_BYTES: usize = 64 << 10;
/// A splice below this size is short.
const SHORT_BYTES: usize = 16 << 10;
/// This many consecutive short splices end splicing.
const SHORT_RUN: u8 = 4;

/// Whether to start splicing after a receive of this size.
pub fn begins(bytes: usize) -> bool {
    bytes >= BULK_BYTES
}

/// The short splices in a row that one direction has had.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShortSplices(u8);

impl ShortSplices {
    /// Records a splice; returns whether to keep splicing.
    pub(crate) fn goes_on_after(&mut self, bytes: usize) -> bool {
        let run = if bytes < SHORT_BYTES { self.0 + 1 } else { 0 };
        self.0 = run % SHORT_RUN;
        run < SHORT_RUN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_short_splices_stop_splicing() {
        let mut short = ShortSplices::default();
        for _ in 0..2 {
            for bytes in [1, 1, 1, SHORT_BYTES, 1, 1 << 20, 1, 1, SHORT_BYTES - 1] {
                assert!(short.goes_on_after(bytes), "{bytes}");
            }
            assert!(!short.goes_on_after(1));
        }
    }
}
