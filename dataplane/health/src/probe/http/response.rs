//! A tolerant parser of HTTP/1 responses, since many come from shell scripts.
//!
//! A line ends with LF, with or without CR (RFC 9112, 2.2). Malformed header lines are skipped, and a wrong `Content-Length` does not
//! truncate the body.

/// The result of parsing what has arrived.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::probe) enum Parsed {
    /// The status line is incomplete.
    Partial,
    /// It is not HTTP/1.
    Invalid,
    Response(Response),
}

/// A response of which at least the status line has arrived.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::probe) struct Response {
    pub(super) status: u16,
    /// Whether the header section has ended.
    pub(super) has_head: bool,
    /// The body so far, without chunk framing.
    pub(super) body: Vec<u8>,
    /// Whether the framing says that the body has ended.
    pub(super) is_complete: bool,
}

/// Parses the first response that is final, or whose status is `expected`.
pub(in crate::probe) fn parse(mut rest: &[u8], expected: &[u16]) -> Parsed {
    loop {
        let Some(line) = next_line(&mut rest) else {
            return Parsed::Partial;
        };
        let Some(status) = status(line) else {
            return Parsed::Invalid;
        };
        let mut response = Response {
            status,
            ..Response::default()
        };
        let (mut length, mut is_chunked) = (None, false);
        while !response.has_head
            && let Some(line) = next_line(&mut rest)
        {
            let line = String::from_utf8_lossy(line).to_ascii_lowercase();
            match line.split_once(':') {
                Some(("content-length", value)) => length = value.trim().parse::<usize>().ok(),
                Some(("transfer-encoding", value)) => is_chunked = value.contains("chunked"),
                Some(_) | None => response.has_head = line.is_empty(),
            }
        }
        if status < 200 && !expected.contains(&status) {
            continue;
        }
        if response.has_head && is_chunked {
            response.is_complete = dechunk(rest, &mut response.body);
        } else if response.has_head {
            response.body = rest.to_vec();
            response.is_complete = matches!(status, 204 | 304) || length.is_some_and(|length| rest.len() >= length);
        }
        return Parsed::Response(response);
    }
}

/// Takes a whole line, without its line end.
fn next_line<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (line, after) = rest.split_at(rest.iter().position(|byte| *byte == b'\n')? + 1);
    *rest = after;
    Some(line.trim_ascii_end())
}

/// Parses the code from a status line (RFC 9112, 4).
fn status(line: &[u8]) -> Option<u16> {
    let rest = line.strip_prefix(b"HTTP/1.")?.get(1..)?.strip_prefix(b" ")?;
    let digits = std::str::from_utf8(rest.trim_ascii_start().get(..3)?).ok()?;
    digits.parse().ok().filter(|status| (100..=599).contains(status))
}

/// Decodes the chunks that have arrived (RFC 9112, 7.1), and returns whether the last has. Data without framing is kept as it is.
fn dechunk(mut rest: &[u8], body: &mut Vec<u8>) -> bool {
    loop {
        let unread = rest;
        let Some(line) = next_line(&mut rest) else {
            return false;
        };
        if line.is_empty() {
            continue;
        }
        let line = String::from_utf8_lossy(line);
        match usize::from_str_radix(line.split(';').next().unwrap_or_default().trim(), 16) {
            Ok(0) => return true,
            Ok(size) => {
                let (chunk, after) = rest.split_at(size.min(rest.len()));
                body.extend(chunk);
                rest = after;
            }
            Err(_) => {
                body.extend(unread);
                return false;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_line_is_parsed_strictly() {
        for (line, expected) in [
            ("HTTP/1.1 200 OK", Some(200)),
            ("HTTP/1.0 503", Some(503)),
            ("HTTP/1.1 20", None),
            ("HTTP/1.1 +20 OK", None),
            ("HTTP/2 200", None),
            ("SSH-2.0-OpenSSH", None),
            ("HTTP/1.1 999 Odd", None),
        ] {
            assert_eq!(status(line.as_bytes()), expected, "{line:?}");
        }
    }

    /// Columns: bytes, whether the head has ended, the body, whether that has ended.
    #[test]
    fn framing_and_line_ends() {
        let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: Chunked\r\n\r\n3;x=y\r\npri\r\n4\r\nmary\r\n0\r\n\r\n";
        for (text, has_head, body, is_complete) in [
            ("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", true, "ok", true),
            ("HTTP/1.1 200 OK\nContent-Length: 3\n\nok", true, "ok", false),
            ("HTTP/1.1 200 OK\r\n\nA: b\r\n\nok", true, "A: b\r\n\nok", false),
            ("HTTP/1.1 200 OK\nA: b", false, "", false),
            (
                "HTTP/1.1 103 Hints\r\nLink: a\r\n\r\nHTTP/1.1 200\r\n\r\n",
                true,
                "",
                false,
            ),
            (chunked, true, "primary", true),
            (&chunked[..chunked.len() - 9], true, "prima", false),
        ] {
            let expected = Response {
                status: 200,
                has_head,
                body: body.into(),
                is_complete,
            };
            assert_eq!(parse(text.as_bytes(), &[200]), Parsed::Response(expected), "{text:?}");
        }
        assert_eq!(parse(b"HTTP/1.1 100 Continue\r\nA", &[200]), Parsed::Partial);
        assert_eq!(parse(b"+PONG\r\n", &[200]), Parsed::Invalid);
    }
}
