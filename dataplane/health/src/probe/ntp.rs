//! The NTP probe: one client request (RFC 5905, section 7.3).

use std::net::SocketAddr;

use guideway_plan::plan::ProxyVersion;

use super::{Failure, Sources, datagram};

const PACKET_BYTES: usize = 48;
/// Version 4 and mode 3.
const CLIENT: u8 = 4 << 3 | 3;
const MODE_SERVER: u8 = 4;
const LEAP_UNSYNCHRONIZED: u8 = 3;
/// The transmit timestamp, which the server echoes. It can be constant because each probe has its own connected socket.
const TIMESTAMP: &[u8; 8] = b"guideway";

pub(super) async fn ask_time(target: SocketAddr, sources: Sources, proxy: Option<ProxyVersion>) -> Result<(), Failure> {
    let (socket, header) = datagram::connect(target, sources, proxy).await?;
    let broken = |source| Failure::Broken { target, source };
    let request = [&header[..], &[CLIENT], &[0; 39], TIMESTAMP].concat();
    socket.send(&request).await.map_err(broken)?;
    let mut response = [0; PACKET_BYTES];
    loop {
        let read = socket.recv(&mut response).await.map_err(broken)?;
        if let Some(result) = judge(&response, target).filter(|_| read == PACKET_BYTES) {
            return result;
        }
    }
}

/// `None` for a datagram that does not answer the probe.
fn judge(response: &[u8; PACKET_BYTES], target: SocketAddr) -> Option<Result<(), Failure>> {
    let (leap, mode, stratum) = (response[0] >> 6, response[0] & 7, response[1]);
    if mode != MODE_SERVER || &response[24..32] != TIMESTAMP {
        return None;
    }
    Some(match (stratum, &response[12..16]) {
        // The server works, and only limits the probes (section 7.4).
        (0, b"RATE") => Ok(()),
        (0, code @ (b"DENY" | b"RSTR")) => Err(Failure::NtpRefused {
            target,
            code: String::from_utf8_lossy(code).into_owned(),
        }),
        (1..=15, _) if leap != LEAP_UNSYNCHRONIZED => Ok(()),
        _ => Err(Failure::NtpUnsynchronized { target }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_synchronized_or_rate_limiting_server_passes() {
        for (first, stratum, reference, origin, expected) in [
            (0x24, 2, b"\x0a\0\0\x01", TIMESTAMP, Some(true)),
            (0x64, 15, b"DENY", TIMESTAMP, Some(true)),
            (0xe4, 0, b"RATE", TIMESTAMP, Some(true)),
            (0xe4, 0, b"DENY", TIMESTAMP, Some(false)),
            (0xe4, 0, b"INIT", TIMESTAMP, Some(false)),
            (0xe4, 2, b"LOCL", TIMESTAMP, Some(false)),
            (0x24, 16, b"LOCL", TIMESTAMP, Some(false)),
            (0x24, 2, b"LOCL", b"another!", None),
            (CLIENT, 2, b"LOCL", TIMESTAMP, None),
        ] {
            let response = [&[first, stratum][..], &[0; 10], reference, &[0; 8], origin, &[0; 16]].concat();
            let result = judge(&response.try_into().expect("whole"), ([192, 0, 2, 1], 123).into());
            assert_eq!(result.map(|result| result.is_ok()), expected, "{first:x} {stratum}");
        }
    }
}
