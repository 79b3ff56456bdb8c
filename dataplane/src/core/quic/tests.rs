use super::header::{VERSION_1, VERSION_2};
use super::*;
use crate::core::drops::DropReason;
use crate::core::flow_id::FlowId;
use crate::core::slab::Key;
use crate::core::time::Micros;

const LISTENER: Key = Key {
    index: 0,
    generation: 0,
};

/// The datagrams of a client's first flight, from the fuzz corpus.
fn captured(name: &str) -> Vec<Vec<u8>> {
    let path = format!(
        "{}/../chaos-tests/fuzz/corpus/quic_initial/{name}",
        env!("CARGO_MANIFEST_DIR")
    );
    let file = std::fs::read(path).expect("a corpus file");
    file.chunks(2 + MIN_INITIAL_BYTES)
        .map(|framed| framed[2..].to_vec())
        .collect()
}

fn long(datagram: &[u8]) -> LongHeader<'_> {
    Header::parse(datagram)
        .and_then(|header| header.first_flight())
        .expect("a first flight")
}

fn push(handshakes: &mut Handshakes, port: u16, datagram: &[u8]) -> Progress {
    let id = FlowId::new(([192, 0, 2, 1], port).into(), ([192, 0, 2, 2], 443).into());
    handshakes.push(LISTENER, id, &long(datagram), datagram, Micros(0))
}

fn long_header(first: u8, version: u32, destination: &[u8], source: &[u8]) -> Vec<u8> {
    let length = |id: &[u8]| [u8::try_from(id.len()).expect("short")];
    [
        &[first][..],
        &version.to_be_bytes(),
        &length(destination),
        destination,
        &length(source),
        source,
    ]
    .concat()
}

#[test]
fn name_is_found_in_any_order() {
    for (name, version) in [
        ("ngtcp2-v1", VERSION_1),
        ("aioquic-v2", VERSION_2),
        ("aioquic-four-datagrams", VERSION_1),
    ] {
        let mut datagrams = captured(name);
        assert_eq!(long(&datagrams[0]).version, version);
        for _ in 0..datagrams.len() {
            datagrams.rotate_left(1);
            let mut handshakes = Handshakes::default();
            let (last, others) = datagrams.split_last().expect("a datagram");
            let sent: Vec<&Vec<u8>> = others.iter().chain(others).collect();
            for datagram in &sent {
                assert_eq!(push(&mut handshakes, 1, datagram), Progress::Incomplete);
            }
            let Progress::Complete(hello, buffered) = push(&mut handshakes, 1, last) else {
                panic!("{name} is incomplete");
            };
            let expected = if name == "ngtcp2-v1" {
                "localhost"
            } else {
                "a.example.test"
            };
            assert_eq!(hello.name.as_deref(), Some(expected));
            assert!(
                buffered
                    .iter()
                    .map(|datagram| &datagram[..])
                    .eq(sent.into_iter().chain([last]).map(Vec::as_slice))
            );
            assert_eq!((handshakes.bytes(), handshakes.next_deadline()), (0, None));
        }
    }
}

#[test]
fn scrambled_frames_are_reassembled() {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../chaos-tests/fuzz/corpus/quic_initial/plaintext-frames"
    );
    let frames = payload_frames(&std::fs::read(path).expect("a corpus file")).expect("valid frames");
    let mut stream = CryptoStream::default();
    for (offset, data) in &frames {
        assert_eq!(stream.hello(), Ok(None));
        stream.insert(*offset, data).expect("consistent");
    }
    assert_eq!(
        stream.hello().expect("valid").expect("complete").name.as_deref(),
        Some("a.example.test")
    );
    assert_eq!(
        stream.insert(0, &[2]),
        Err(InitialError::BadHello),
        "it contradicts an earlier frame"
    );
    assert_eq!(stream.insert(usize::MAX, &[2]), Err(InitialError::BadHello));
    assert_eq!(
        payload_frames(&[8, 0, 0]),
        Err(InitialError::BadHello),
        "a STREAM frame"
    );
}

#[test]
fn invalid_initials_hold_no_memory() {
    let (mut handshakes, mut datagram) = (Handshakes::default(), captured("ngtcp2-v1").remove(0));
    assert_eq!(
        push(&mut handshakes, 1, &datagram[..1199]),
        Progress::Dropped(DropReason::InitialTooSmall, 1)
    );
    datagram[100] ^= 1;
    assert_eq!(push(&mut handshakes, 1, &datagram), Progress::Undecryptable);
    let early = long_header(0xd0, VERSION_1, &[1; 8], &[]);
    assert_eq!(
        push(&mut handshakes, 1, &early),
        Progress::Dropped(DropReason::UnknownConnectionId, 1)
    );
    assert_eq!(handshakes.bytes(), 0);
}

#[test]
fn early_data_cannot_crowd_out_the_hello() {
    let (mut handshakes, datagrams) = (Handshakes::default(), captured("aioquic-v2"));
    assert_eq!(push(&mut handshakes, 1, &datagrams[0]), Progress::Incomplete);
    let early = long_header(0xe0, VERSION_2, long(&datagrams[0]).destination, &[]);
    let results = (0..100).map(|_| push(&mut handshakes, 1, &early));
    assert_eq!(
        results.filter(|result| *result == Progress::Incomplete).count(),
        Handshakes::MAX_DATAGRAMS / 2 - 1
    );
    assert!(matches!(
        push(&mut handshakes, 1, &datagrams[1]),
        Progress::Complete(..)
    ));
}

#[test]
fn oldest_handshakes_are_evicted_and_the_rest_time_out() {
    let (mut handshakes, datagrams) = (Handshakes::default(), captured("aioquic-four-datagrams"));
    let mut evicted = Vec::new();
    // The oldest of all, but of another namespace.
    let calm = (crate::core::idle_entries::NamespaceId::of("calm"), LISTENER);
    let id = FlowId::new(([192, 0, 2, 7], 7).into(), ([192, 0, 2, 8], 443).into());
    handshakes.push_in(calm, id, &long(&datagrams[3]), &datagrams[3], Micros(0));
    for port in 1..1200 {
        push(&mut handshakes, port, &datagrams[3]);
        evicted.extend(std::iter::from_fn(|| handshakes.take_abandoned(Micros(0))));
        assert!(handshakes.bytes() <= Handshakes::MAX_BYTES);
    }
    assert_eq!(
        (evicted[0].id.client().port(), evicted[0].reason),
        (1, DropReason::HelloBufferFull)
    );
    assert!(evicted.iter().all(|abandoned| abandoned.id != id));
    let deadline = handshakes.next_deadline().expect("handshakes are left");
    let expired = std::iter::from_fn(|| handshakes.take_abandoned(deadline));
    let expired = expired.filter(|abandoned| abandoned.reason == DropReason::HelloTimeout);
    assert_eq!(expired.count() + evicted.len(), 1200);
    assert_eq!(handshakes.bytes(), 0);
}

#[test]
fn flow_learns_ids_of_the_endpoints_length() {
    let mut ids = FlowIds::default();
    assert!(
        !ids.on_request(Header::Short(&[9; 30]), Micros(0)),
        "the length is unknown"
    );
    assert!(
        !ids.on_reply(&long_header(0xc0, 0, &[], &[7; 8]), Some(2)),
        "Version Negotiation"
    );
    assert!(
        ids.on_reply(&long_header(0xf0, VERSION_1, &[], &[8; 20]), Some(2)),
        "Retry"
    );
    assert_eq!(ids.server_id(), None);
    let initial = long_header(0xc0, VERSION_1, &[], &[0x25, 1, 2, 3, 4, 5]);
    assert!(ids.on_reply(&initial, Some(2)) && !ids.on_reply(&initial, Some(2)));
    assert!(
        ids.is_established(&[0x40, 0x25, 1, 2, 3, 4, 5, 0]) && !ids.is_established(&[0x40, 0x25, 1, 2, 3, 4, 6, 0])
    );
    assert!(ids.matches_server_id(Header::Short(&[0x3f, 1, 2, 9])));
    assert!(
        !ids.matches_server_id(Header::Short(&[0x45, 1, 2, 9])),
        "another configuration"
    );
    assert_eq!(ConnectionId::server_id(&[0xe5, 1, 2, 3], 2), None, "unroutable");

    let learned = (0..100).filter(|byte| ids.on_request(Header::Short(&[*byte; 30]), Micros(0)));
    assert_eq!(learned.count(), 16);
    assert!(ids.on_request(Header::Short(&[200; 30]), Micros(1_000_000)));
    assert_eq!((ids.issued().len(), ids.issued()[0].as_bytes()), (16, &[200; 6][..]));
}
