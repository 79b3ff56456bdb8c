//! Standard output of commands.

use std::io::{self, Write};

use crate::text::terminal;

/// Writes and flushes `text` with control characters escaped. Returns `false` on a broken pipe.
///
/// # Errors
/// It cannot be written for another reason, such as a full disk.
pub fn write(text: &str) -> io::Result<bool> {
    write_raw(&terminal::lines(text))
}

/// Clears the terminal, then acts like [`write()`].
pub fn replace_screen(text: &str) -> io::Result<bool> {
    // Home, and clear from there to the end (ECMA-48).
    write_raw(&format!("\x1b[H\x1b[J{}", terminal::lines(text)))
}

fn write_raw(text: &str) -> io::Result<bool> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error),
    }
}
