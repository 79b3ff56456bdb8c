//! The SMTP probe: the greeting, and `QUIT` (RFC 5321).

use std::net::SocketAddr;

use super::send_expect::read_more;
use super::{Failure, Stream, write};

const READY: &str = "220";
const CLOSING: &str = "221";

/// A server gives this code both when it is full and when it shuts down or is misconfigured, so only the text tells them apart.
const NOT_AVAILABLE: &str = "421";

/// The limits of Postfix's smtpd and postscreen, and those of Exim, in lower case.
const FULL: [&str; 4] = [
    "too many connections",
    "ports are busy",
    "too many concurrent",
    "too much load",
];

pub(super) async fn run(stream: &mut dyn Stream, target: SocketAddr) -> Result<(), Failure> {
    expect(stream, target, READY).await?;
    write(stream, target, b"QUIT\r\n").await?;
    expect(stream, target, CLOSING).await
}

async fn expect(stream: &mut dyn Stream, target: SocketAddr, code: &str) -> Result<(), Failure> {
    let mut received = Vec::new();
    let message = loop {
        read_more(stream, target, &mut received).await?;
        if let Some(line) = last_line(&received) {
            break line;
        }
    };
    if message.starts_with(code) {
        return Ok(());
    }
    let lower_case = message.to_ascii_lowercase();
    if message.starts_with(NOT_AVAILABLE) && FULL.iter().any(|phrase| lower_case.contains(phrase)) {
        return Err(Failure::Full { target, message });
    }
    Err(Failure::Server { target, message })
}

/// The line that ends a reply, once it has arrived. The lines before it have a hyphen after their code (section 4.2.1).
pub(super) fn last_line(received: &[u8]) -> Option<String> {
    let mut lines = received.split_inclusive(|byte| *byte == b'\n');
    let last = lines.find(|line| line.ends_with(b"\n") && line.get(3) != Some(&b'-'))?;
    Some(String::from_utf8_lossy(last.trim_ascii()).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_ends_with_a_whole_line_without_a_hyphen() {
        let reply = b"220-mail.test ESMTP\r\n421 4.3.2 All server ports are busy\r\n";
        assert!((0..reply.len()).all(|length| last_line(&reply[..length]).is_none()));
        assert_eq!(last_line(reply).as_deref(), Some("421 4.3.2 All server ports are busy"));
    }
}
