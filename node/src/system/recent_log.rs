//! The end of the process log, kept in memory for support bundles. A node cannot read its journal.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

/// Beyond this, the oldest lines are dropped.
const MAX_BYTES: usize = 1 << 20;

static LINES: Mutex<VecDeque<u8>> = Mutex::new(VecDeque::new());

/// Appends log output.
pub(super) fn append(bytes: &[u8]) {
    append_to(
        &mut LINES.lock().unwrap_or_else(PoisonError::into_inner),
        bytes,
        MAX_BYTES,
    );
}

/// The lines that are kept, oldest first.
pub(crate) fn text() -> String {
    let mut lines = LINES.lock().unwrap_or_else(PoisonError::into_inner);
    String::from_utf8_lossy(lines.make_contiguous()).into_owned()
}

/// Drops only whole lines, because the rest of a cut line could hold a credential that redaction no longer recognizes.
fn append_to(lines: &mut VecDeque<u8>, bytes: &[u8], max_bytes: usize) {
    if bytes.len() > max_bytes {
        return;
    }
    while lines.len() + bytes.len() > max_bytes {
        let end = lines.iter().position(|byte| *byte == b'\n');
        lines.drain(..end.map_or(lines.len(), |end| end + 1));
    }
    lines.extend(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_lines_are_dropped() {
        let mut lines = VecDeque::new();
        for line in ["one\n", "two\n", "three\n", "longer than the limit\n"] {
            append_to(&mut lines, line.as_bytes(), 12);
        }
        assert_eq!(lines, b"two\nthree\n");
    }
}
