//! The QUIC probe: a packet of a reserved version, which a server answers with Version Negotiation (RFC 9000, 6).
//!
//! It needs no server name, ALPN protocol or certificate, and leaves no state on the server.

use std::net::SocketAddr;

use guideway_plan::plan::ProxyVersion;

use super::{Failure, Sources, datagram};

/// Versions of the form 0x?a?a?a?a are never supported (RFC 9000, 15).
const RESERVED_VERSION: [u8; 4] = [0x1a, 0x2a, 0x3a, 0x4a];
/// Versions 1 and 2.
const VERSIONS: [[u8; 4]; 2] = [[0, 0, 0, 1], [0x6b, 0x33, 0x43, 0xcf]];
/// Both connection IDs, with the length byte. It can be constant because each probe has its own connected socket.
const CONNECTION_ID: &[u8] = b"\x08guideway";
/// Servers ignore smaller datagrams.
const DATAGRAM_BYTES: usize = 1200;
const LONG_HEADER: u8 = 0x80;
const FIXED_BIT: u8 = 0x40;

pub(super) async fn negotiate_version(
    target: SocketAddr,
    sources: Sources,
    proxy: Option<ProxyVersion>,
) -> Result<(), Failure> {
    let (socket, header) = datagram::connect(target, sources, proxy).await?;
    let broken = |source| Failure::Broken { target, source };
    let mut packet = [
        &[LONG_HEADER | FIXED_BIT][..],
        &RESERVED_VERSION,
        CONNECTION_ID,
        CONNECTION_ID,
    ]
    .concat();
    packet.resize(DATAGRAM_BYTES, 0);
    socket.send(&[header, packet].concat()).await.map_err(broken)?;
    let mut response = vec![0; DATAGRAM_BYTES];
    loop {
        let read = socket.recv(&mut response).await.map_err(broken)?;
        match offers_version(response.get(..read).unwrap_or_default()) {
            None => {}
            Some(true) => return Ok(()),
            Some(false) => return Err(Failure::QuicVersion { target }),
        }
    }
}

/// Whether a Version Negotiation packet for the probe lists version 1 or 2; `None` for any other datagram.
pub(super) fn offers_version(response: &[u8]) -> Option<bool> {
    let (_, rest) = response.split_first().filter(|(first, _)| *first & LONG_HEADER != 0)?;
    let ids = rest.strip_prefix(&[0u8; 4])?;
    let versions = ids.strip_prefix(CONNECTION_ID)?.strip_prefix(CONNECTION_ID)?;
    Some(versions.as_chunks().0.iter().any(|offered| VERSIONS.contains(offered)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_version_negotiation_counts() {
        let packet =
            |version: &[u8], offered: &[u8]| [&[0xc5][..], version, CONNECTION_ID, CONNECTION_ID, offered].concat();
        assert_eq!(offers_version(&packet(&[0; 4], &[9, 9, 9, 9, 0, 0, 0, 1])), Some(true));
        assert_eq!(offers_version(&packet(&[0; 4], &[0xff, 0, 0, 29])), Some(false));
        assert_eq!(
            offers_version(&packet(&RESERVED_VERSION, &[0, 0, 0, 1])),
            None,
            "an echo"
        );
        assert_eq!(offers_version(&[]), None);
    }
}
