//! The gRPC health checking protocol: one call of `grpc.health.v1.Health/Check` over HTTP/2 (RFC 9113).
//!
//! The response message decides, so response headers are skipped and no HPACK decoder is needed. A call that fails has no message.

use guideway_plan::health::GrpcProbe;

use super::send_expect::read_more;
use super::{Context, Failure, Stream, write};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;

/// The stream of the call.
const STREAM: u8 = 1;

/// The length of a frame's header.
const FRAME_HEADER_BYTES: usize = 9;

/// Makes the call.
pub(super) async fn run(cx: Context<'_>, stream: &mut dyn Stream, probe: &GrpcProbe) -> Result<(), Failure> {
    let target = cx.target;
    write(stream, target, &request(cx, probe)).await?;
    let (mut received, mut has_acknowledged) = (Vec::new(), false);
    loop {
        read_more(stream, target, &mut received).await?;
        if let Some(outcome) = outcome(&received) {
            return outcome.map_err(|problem| Failure::Grpc { target, problem });
        }
        // The server's first frame is its SETTINGS.
        if !has_acknowledged && next_frame(&mut received.as_slice()).is_some() {
            has_acknowledged = true;
            write(stream, target, &frame(SETTINGS, ACK, 0, &[])).await?;
        }
    }
}

fn request(cx: Context<'_>, probe: &GrpcProbe) -> Vec<u8> {
    let scheme = if cx.check.options.tls.is_some() {
        "https"
    } else {
        "http"
    };
    let authority = cx.authority(probe.authority.as_deref());
    let mut headers = Vec::new();
    for (name, value) in [
        (":method", "POST"),
        (":scheme", scheme),
        (":path", "/grpc.health.v1.Health/Check"),
        (":authority", authority.as_str()),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
        ("user-agent", "guideway-health"),
    ] {
        // A literal field without indexing or Huffman coding (RFC 7541, 6.2.2).
        headers.push(0);
        for text in [name, value] {
            match u8::try_from(text.len()) {
                Ok(length @ ..0x7f) => headers.push(length),
                Ok(_) | Err(_) => headers.extend([0x7f].into_iter().chain(varint(text.len() - 0x7f))),
            }
            headers.extend(text.as_bytes());
        }
    }
    // `HealthCheckRequest`, whose field 1 is the service, behind the flag "not compressed" and its length.
    let message = [&[0x0a][..], &varint(probe.service.len()), probe.service.as_bytes()].concat();
    let data = [&[0][..], &length_of(&message), &message].concat();
    [
        PREFACE,
        &frame(SETTINGS, 0, 0, &[]),
        &frame(HEADERS, END_HEADERS, STREAM, &headers),
        &frame(DATA, END_STREAM, STREAM, &data),
    ]
    .concat()
}

fn length_of(bytes: &[u8]) -> [u8; 4] {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes()
}

/// Seven bits a byte, lowest first, as in both HPACK and Protocol Buffers.
fn varint(mut number: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    bytes.push(number.to_le_bytes()[0]);
    bytes
}

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    [&length_of(payload)[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
}

/// Takes a whole frame: its type, flags and payload.
fn next_frame<'a>(rest: &mut &'a [u8]) -> Option<(u8, u8, &'a [u8])> {
    let (header, after) = rest.split_first_chunk::<FRAME_HEADER_BYTES>()?;
    let length = usize::from(header[0]) << 16 | usize::from(header[1]) << 8 | usize::from(header[2]);
    let (payload, after) = after.split_at_checked(length)?;
    *rest = after;
    Some((header[3], header[4], payload))
}

/// The result of the call, or `None` if more bytes are needed. Only one stream is open, so stream IDs are not compared.
pub(super) fn outcome(mut received: &[u8]) -> Option<Result<(), &'static str>> {
    if *received.get(3)? != SETTINGS {
        return Some(Err("the server does not speak HTTP/2; check the port and active.tls"));
    }
    let mut data = Vec::new();
    loop {
        let (kind, flags, payload) = next_frame(&mut received)?;
        match (kind, payload) {
            (DATA, [padding, padded @ ..]) if flags & PADDED != 0 => {
                data.extend(&padded[..padded.len().saturating_sub(usize::from(*padding))]);
            }
            (DATA, _) => data.extend(payload),
            (RST_STREAM, _) => return Some(Err("the server reset the call")),
            // The last stream that the server processes is none.
            (GOAWAY, [0, 0, 0, 0, ..]) => return Some(Err("the server refused the call with GOAWAY")),
            _ => {}
        }
        if let Some(status) = serving_status(&data) {
            return Some(status);
        }
        if matches!(kind, DATA | HEADERS) && flags & END_STREAM != 0 {
            return Some(Err(
                "the call returned an error; the server may lack the service or grpc.health.v1",
            ));
        }
    }
}

/// Judges `HealthCheckResponse`, whose field 1 is the status; `None` if it is incomplete.
fn serving_status(data: &[u8]) -> Option<Result<(), &'static str>> {
    let ([is_compressed, length @ ..], rest) = data.split_first_chunk::<5>()?;
    let message = rest.get(..usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
    Some(match (is_compressed, message) {
        (0, [0x08, 1, ..]) => Ok(()),
        (0, [0x08, 2, ..]) => Err("the status is NOT_SERVING"),
        (0, [0x08, 3, ..]) => Err("the status is SERVICE_UNKNOWN"),
        _ => Err("the status is UNKNOWN"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_may_be_split_and_padded() {
        let response = [
            frame(SETTINGS, 0, 0, &[]),
            frame(HEADERS, END_HEADERS, STREAM, &[0x88]),
            frame(DATA, PADDED, STREAM, &[2, 0, 0, 0, 9, 9]),
            frame(DATA, 0, STREAM, &[0, 2, 8, 1]),
        ]
        .concat();
        assert!((0..response.len()).all(|length| outcome(&response[..length]).is_none()));
        assert_eq!(outcome(&response), Some(Ok(())));
        assert_eq!(
            serving_status(&[0, 0, 0, 0, 2, 8, 2]),
            Some(Err("the status is NOT_SERVING"))
        );
        assert!(matches!(outcome(b"HTTP/1.1 400"), Some(Err(_))));
    }
}
