//! The first datagrams of a QUIC client, each after two bytes of length.
//!
//! A mutated packet fails authentication, which a real sender would pass. So the input is also read as decrypted frames.

use guideway_dataplane::core::flow_id::FlowId;
use guideway_dataplane::core::quic::{
    CryptoStream, FlowIds, Handshakes, Header, MIN_INITIAL_BYTES, Progress, payload_frames,
};
use guideway_dataplane::core::slab::Key;
use guideway_dataplane::core::time::Micros;

pub(crate) fn check(bytes: &[u8]) {
    check_datagrams(bytes);
    check_frames(bytes);
}

/// Answers are smaller than requests, datagrams come back unchanged, and no memory stays.
fn check_datagrams(mut bytes: &[u8]) {
    let id = FlowId::new(([192, 0, 2, 1], 1).into(), ([192, 0, 2, 2], 443).into());
    let (mut handshakes, mut ids, mut sent) = (Handshakes::default(), FlowIds::default(), Vec::new());
    while let Some((length, rest)) = bytes.split_first_chunk() {
        let (datagram, rest) = rest.split_at(rest.len().min(u16::from_be_bytes(*length).into()));
        bytes = rest;
        sent.push(datagram);
        ids.on_reply(datagram, Some(2));
        let Some(header) = Header::parse(datagram) else {
            continue;
        };
        assert!(!ids.on_request(header, Micros(0)) || ids.is_established(datagram));
        let Some(long) = header.first_flight() else { continue };
        assert!(long.version_negotiation().len() < MIN_INITIAL_BYTES);
        let listener = Key {
            index: 0,
            generation: 0,
        };
        if let Progress::Complete(_, datagrams) = handshakes.push(listener, id, &long, datagram, Micros(0)) {
            assert!(datagrams.iter().all(|datagram| sent.contains(&&datagram[..])));
        }
    }
    while handshakes.take_abandoned(Micros(u64::MAX)).is_some() {}
    assert_eq!(handshakes.bytes(), 0);
}

/// The order of frames does not matter.
fn check_frames(bytes: &[u8]) {
    let Ok(mut frames) = payload_frames(bytes) else { return };
    let read = |frames: &[(usize, Vec<u8>)]| {
        let mut stream = CryptoStream::default();
        frames
            .iter()
            .try_for_each(|(offset, data)| stream.insert(*offset, data))?;
        stream.hello()
    };
    let forward = read(&frames);
    frames.reverse();
    assert_eq!(read(&frames), forward);
}
