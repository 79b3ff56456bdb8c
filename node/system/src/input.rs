//! Reads input of a bounded size.

use std::io::{self, Read};

/// All of `input`, unless it has more than `limit_mib` MiB.
pub fn read(input: impl Read, limit_mib: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut limited = input.take((limit_mib << 20) + 1);
    limited.read_to_end(&mut bytes)?;
    match limited.limit() {
        0 => Err(io::Error::other(format!("it is larger than {limit_mib} MiB"))),
        _ => Ok(bytes),
    }
}

/// [`read`] for UTF-8.
pub fn read_text(input: impl Read, limit_mib: u64) -> io::Result<String> {
    io::read_to_string(read(input, limit_mib)?.as_slice())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endless_input_is_refused() {
        assert_eq!(
            read(io::repeat(0).take(1 << 20), 1).expect("within the limit").len(),
            1 << 20
        );
        assert_eq!(
            read(io::repeat(0), 1).expect_err("too large").to_string(),
            "it is larger than 1 MiB"
        );
    }
}
