//! HTTP/1.1 probes (RFC 9112).

use std::net::SocketAddr;

use guideway_plan::health::HttpProbe;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::send_expect::read_more;
use super::{Failure, find};

/// Sends one request. Chunked bodies are not decoded, so expected text that spans a chunk boundary is not found.
pub(super) async fn run(stream: &mut TcpStream, target: SocketAddr, probe: &HttpProbe) -> Result<(), Failure> {
    let request = request(target, probe);
    let broken = |source| Failure::Broken { target, source };
    stream.write_all(request.as_bytes()).await.map_err(broken)?;
    let mut received = Vec::new();
    let body = loop {
        if let Some(end) = find(&received, b"\r\n\r\n") {
            break end + 4;
        }
        read_more(stream, target, &mut received).await?;
    };
    let status = status(&received).ok_or(Failure::NotHttp { target })?;
    if probe.statuses.binary_search(&status).is_err() {
        return Err(Failure::Status { target, status });
    }
    received.drain(..body);
    while find(&received, &probe.body).is_none() {
        read_more(stream, target, &mut received).await?;
    }
    Ok(())
}

fn request(target: SocketAddr, probe: &HttpProbe) -> String {
    let HttpProbe { method, path, .. } = probe;
    let host = probe.hostname.clone().unwrap_or_else(|| target.to_string());
    format!(
        "{method} {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: guideway-health\r\nAccept: */*\r\nConnection: close\r\n\r\n"
    )
}

/// Parses the code from a response's status line (RFC 9112, 4).
fn status(response: &[u8]) -> Option<u16> {
    let line = response.split(|byte| *byte == b'\r').next()?;
    let rest = line.strip_prefix(b"HTTP/1.")?;
    let digits = rest.get(1..5)?.strip_prefix(b" ")?;
    let digits = std::str::from_utf8(digits).ok()?;
    digits.parse().ok().filter(|status| (100..=599).contains(status))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_line_is_parsed_strictly() {
        for (response, expected) in [
            ("HTTP/1.1 200 OK\r\n\r\n", Some(200)),
            ("HTTP/1.0 503\r\n\r\n", Some(503)),
            ("HTTP/1.1 20", None),
            ("HTTP/1.1 +20 OK\r\n\r\n", None),
            ("HTTP/2 200\r\n\r\n", None),
            ("SSH-2.0-OpenSSH\r\n\r\n", None),
            ("HTTP/1.1 999 Odd\r\n\r\n", None),
        ] {
            assert_eq!(status(response.as_bytes()), expected, "{response:?}");
        }
    }
}
