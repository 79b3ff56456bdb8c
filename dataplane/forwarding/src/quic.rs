//! The mapping of a QUIC flow that the proxy has handed over, and its connection IDs. Pure.
//!
//! | place | content |
//! |---|---|
//! | `client.protocol` | UDP, or for a further flow of the same client socket a number that no packet has |
//! | `client.padding[2]` | `QUIC_FLOW` |
//! | `reply.padding`, `client.padding[0]` | the pool number |
//! | `initial` | the idle timeout in seconds |

use std::net::SocketAddr;
use std::time::Duration;

use guideway_accounting::handover::quic::QuicPath;

use crate::abi::{Flow, Mapping, QUIC_HEADER_BYTES, QUIC_IDS, QuicIds, Tuple, UDP, cookie, mode};

/// The protocol bytes of a client socket's further flows. The program finds them only by their replies.
const FURTHER_FLOWS: std::ops::Range<u8> = 0xe0..0xef;
/// The proxy ends an idle flow first, so that the kernel's timeout applies only where no proxy has the session.
const IDLE_MARGIN: Duration = Duration::from_secs(5);
/// Shorter IDs may be a prefix of another connection's.
const MIN_ID_BYTES: usize = 4;
const HEADER_FORM: u8 = 0x80;

/// The client tuples that a path's flow may have, in order of preference.
pub(crate) fn client_tuples(path: &QuicPath) -> impl Iterator<Item = Tuple> {
    let tuple = Tuple::udp(path.client, path.listener);
    let protocols = std::iter::once(UDP).chain(FURTHER_FLOWS);
    protocols.map(move |protocol| Tuple { protocol, ..tuple })
}

/// `client` is one of [`client_tuples`].
pub(crate) fn mapping(path: &QuicPath, client: Tuple, source: SocketAddr, idle_timeout: Duration, id: u64) -> Mapping {
    let [pool @ .., pool_high] = path.pool.0.to_le_bytes();
    Mapping {
        client: Tuple {
            padding: [pool_high, 0, cookie::QUIC_FLOW],
            ..client
        },
        reply: Tuple {
            padding: pool,
            ..Tuple::udp(path.endpoint, source)
        },
        id,
        initial: u32::try_from(idle_timeout.saturating_add(IDLE_MARGIN).as_secs()).unwrap_or(u32::MAX),
        mode: mode::NAT,
        ..Mapping::default()
    }
}

/// Whether a flow with one of a path's [`client_tuples`] is that path's.
pub(crate) fn is_of_path(flow: &Flow, path: &QuicPath) -> bool {
    let (Mapping { client, reply, .. }, endpoint) = (&flow.mapping, path.endpoint);
    let [low, second, third] = reply.padding;
    flow.is_quic()
        && u32::from_le_bytes([low, second, third, client.padding[0]]) == path.pool.0
        && reply.source() == SocketAddr::new(endpoint.ip(), endpoint.port())
}

/// The program's form of the first few IDs; `None` if it can use none.
pub(crate) fn encode_ids(ids: &[&[u8]]) -> Option<QuicIds> {
    let length = ids.first()?.len();
    if !(MIN_ID_BYTES..QUIC_HEADER_BYTES).contains(&length) {
        return None;
    }
    let mut encoded = QuicIds::default();
    encoded.mask[0] = HEADER_FORM;
    encoded.mask[1..=length].fill(u8::MAX);
    let usable = ids.iter().filter(|id| id.len() == length).take(QUIC_IDS);
    for (place, id) in encoded.ids.iter_mut().zip(usable.cycle()) {
        place[1..=length].copy_from_slice(id);
    }
    Some(encoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_match_only_their_short_headers() {
        let encoded = encode_ids(&[&[1; 20], &[2; 20], &[3; 8]]).expect("usable IDs");
        let matches = |first: u8, id: u8| {
            let mut header = [id; QUIC_HEADER_BYTES];
            (header[0], header[QUIC_HEADER_BYTES - 1]) = (first, 0x5a);
            let masked: [u8; QUIC_HEADER_BYTES] = std::array::from_fn(|index| header[index] & encoded.mask[index]);
            encoded.ids.contains(&masked)
        };
        assert!(matches(0x40, 1) && matches(0x7f, 2));
        assert!(!matches(0xc0, 1) && !matches(0x40, 3) && !matches(0x40, 0));
        assert_eq!((encode_ids(&[]), encode_ids(&[&[1; 3]])), (None, None));
    }
}
