//! Send/expect probes.

use std::net::SocketAddr;

use guideway_plan::health::Exchange;
use tokio::io::AsyncReadExt;

use super::{Failure, MAX_RESPONSE_BYTES, Stream, find, write};

/// Runs the steps in order. Bytes after one step's match carry over to the next.
pub(super) async fn exchange(
    stream: &mut dyn Stream,
    target: SocketAddr,
    exchanges: &[Exchange],
) -> Result<(), Failure> {
    let mut received = Vec::new();
    for step in exchanges {
        write(stream, target, &step.send).await?;
        let end = loop {
            if let Some(end) = end_of_expected(&received, step) {
                break end;
            }
            read_more(stream, target, &mut received).await?;
        };
        received.drain(..end);
    }
    Ok(())
}

/// The end offset of the expected bytes, if they were received.
pub(super) fn end_of_expected(received: &[u8], step: &Exchange) -> Option<usize> {
    if step.expect.is_empty() {
        return Some(0);
    }
    let mut ends = step
        .expect
        .iter()
        .filter_map(|wanted| Some(find(received, wanted)? + wanted.len()));
    ends.next()
}

/// Reads more of the response. Fails at EOF or at the size limit.
pub(super) async fn read_more(
    stream: &mut dyn Stream,
    target: SocketAddr,
    received: &mut Vec<u8>,
) -> Result<(), Failure> {
    let remaining = MAX_RESPONSE_BYTES.saturating_sub(received.len());
    let bytes = received.len();
    if remaining == 0 {
        return Err(Failure::NotExpected { target, bytes });
    }
    // A local array would enlarge every probe's future, which is moved several times before it runs.
    received.reserve(remaining.min(4096));
    match stream.take(remaining as u64).read_buf(received).await {
        Ok(0) => Err(Failure::Closed { target, bytes }),
        Ok(_) => Ok(()),
        // Many servers close without a TLS `close_notify`.
        Err(source) if source.kind() == std::io::ErrorKind::UnexpectedEof => Err(Failure::Closed { target, bytes }),
        Err(source) => Err(Failure::Broken { target, source }),
    }
}
