//! User space's part in SYN cookies: their keys, and the SYN that is repeated for a client. Pure. `bpf/offsets.h` has the layouts.
//!
//! The keys derive from the CA key and change with each epoch, so nodes whose clocks agree accept each other's cookies. Two epochs are
//! valid at a time, which gives a blind ACK a chance of 2⁻²³. The client's window stays closed until the endpoint answers, and only the
//! node that got the ACK repeats the SYN.

use std::time::Duration;

use etherparse::TcpOptionElement;
use siphasher::sip128::SipHasher24;

use crate::abi::{CookieKey, FROM_ENDPOINT, Flow, cookie};
use crate::packets;

/// A cookie is valid in its epoch and the next.
const EPOCH: Duration = Duration::from_secs(64);

/// The values of `bpf/cookies.h`.
const IPV4_MSS: [u16; 4] = [536, 1300, 1400, 1460];
const IPV6_MSS: [u16; 4] = [1220, 1300, 1380, 1440];

pub(crate) fn epoch(since_1970: Duration) -> u64 {
    since_1970.as_secs() / EPOCH.as_secs()
}

pub(crate) fn key(secret: &[u8; 16], epoch: u64) -> CookieKey {
    let hash = SipHasher24::new_with_key(secret).hash(&epoch.to_le_bytes());
    CookieKey {
        key: [hash.h1, hash.h2],
    }
}

/// The client's SYN of a flow whose endpoint has not answered yet.
pub(crate) fn syn(flow: &Flow) -> Vec<u8> {
    let (client, bits) = (&flow.mapping.client, flow.mapping.id.to_le_bytes()[0]);
    let sizes = if client.source().is_ipv4() { IPV4_MSS } else { IPV6_MSS };
    let scale = (bits >> cookie::COOKIE_SCALE_SHIFT) & cookie::NO_SCALE;
    let options = [
        Some(TcpOptionElement::MaximumSegmentSize(
            sizes[usize::from(bits & cookie::COOKIE_MSS)],
        )),
        (scale != cookie::NO_SCALE).then_some(TcpOptionElement::WindowScale(scale)),
        (bits & cookie::COOKIE_SACK != 0).then_some(TcpOptionElement::SelectiveAcknowledgementPermitted),
        (flow.has_cookie_flag(cookie::WITH_TIMESTAMPS))
            .then_some(TcpOptionElement::Timestamp(flow.sequence[FROM_ENDPOINT], 0)),
    ];
    let options: Vec<TcpOptionElement> = options.into_iter().flatten().collect();
    let sequence = flow.mapping.initial.wrapping_sub(1);
    packets::syn_with(client.source(), client.destination(), sequence, &options)
}

/// The sequence number that the client expects after the cookie.
pub(crate) fn next_sequence(flow: &Flow) -> u32 {
    ((flow.mapping.id & 0xffff_ffff) as u32).wrapping_add(1)
}
