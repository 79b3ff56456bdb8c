//! Parses ClientHellos from the rustls client, split at every position.

use std::sync::Arc;

use proptest::prelude::*;
use rustls::client::ClientConnection;
use rustls::pki_types::ServerName;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};

use super::*;

/// The ClientHello of a client that asks for `name`, in records of `record` bytes; the default offers X25519MLKEM768.
fn written(
    name: &str,
    versions: &[&'static SupportedProtocolVersion],
    protocols: &[&str],
    record: Option<usize>,
) -> Vec<u8> {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    provider
        .cipher_suites
        .retain(|suite| versions.contains(&suite.version()));
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(versions)
        .expect("versions")
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    config.max_fragment_size = record;
    let name = ServerName::try_from(name.to_owned()).expect("name");
    let mut client = ClientConnection::new(Arc::new(config), name).expect("client");
    let mut bytes = Vec::new();
    while client.wants_write() {
        client.write_tls(&mut bytes).expect("memory");
    }
    bytes
}

fn both() -> [&'static SupportedProtocolVersion; 2] {
    [&TLS13, &TLS12]
}

/// Feeds `bytes` to a reader, split at `cuts`.
fn read(bytes: &[u8], cuts: &[usize]) -> Result<Option<ParsedHello>, BadHello> {
    let mut reader = HelloReader::default();
    let mut start = 0;
    for cut in cuts.iter().copied().chain([bytes.len()]) {
        if let Some(greeting) = reader.read(&bytes[start..cut])? {
            assert_eq!(greeting.bytes, bytes[..cut]);
            return Ok(Some(greeting));
        }
        start = cut;
    }
    Ok(None)
}

fn name(outcome: Result<Option<ParsedHello>, BadHello>) -> Option<Arc<str>> {
    outcome.expect("a good hello").expect("a whole hello").hello.name
}

#[test]
fn post_quantum_hello_parses_when_split() {
    let bytes = written("Shop.Test", &both(), &["h2", "http/1.1"], None);
    assert!(bytes.len() > 1200, "{} bytes hold no key share of ML-KEM", bytes.len());
    for cut in 1..bytes.len() {
        let greeting = read(&bytes, &[cut]).expect("good").expect("whole");
        assert_eq!(greeting.hello.name.as_deref(), Some("shop.test"));
        assert_eq!(greeting.hello.protocols.as_deref(), Some("h2,http/1.1"));
        assert_eq!(greeting.hello.version, Version::Tls13);
        assert_eq!(greeting.unread, 0);
        assert!(read(&bytes[..cut], &[]).expect("good so far").is_none());
    }
}

#[test]
fn fragmented_records_are_parsed() {
    for record in [None, Some(32), Some(100), Some(700)] {
        let bytes = written("a.test", &both(), &[], record);
        let cuts: Vec<usize> = (1..bytes.len()).collect();
        assert_eq!(name(read(&bytes, &cuts)).as_deref(), Some("a.test"), "{record:?}");
        for cut in 1..bytes.len() {
            assert_eq!(
                name(read(&bytes, &[cut])).as_deref(),
                Some("a.test"),
                "{record:?} at {cut}"
            );
        }
    }
}

#[test]
fn tls12_hello_without_sni_parses() {
    let greeting = read(&written("192.0.2.1", &[&TLS12], &[], None), &[])
        .expect("good")
        .expect("whole");
    let expected = Hello {
        name: None,
        protocols: None,
        version: Version::Tls12,
    };
    assert_eq!(greeting.hello, expected);
}

#[test]
fn trailing_bytes_are_preserved() {
    let mut bytes = written("a.test", &both(), &[], None);
    let hello = bytes.len();
    bytes.extend_from_slice(&[7; 9000]);
    let greeting = read(&bytes, &[]).expect("good").expect("whole");
    assert_eq!(greeting.bytes, bytes);
    assert!(greeting.unread > 0 && greeting.unread <= bytes.len() - hello);
}

#[test]
fn garbage_is_refused_at_once() {
    for garbage in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        b"SSH-2.0-OpenSSH_9.9\r\n",
        &[0; 64],
        &[22, 3, 1, 0, 0, 0],
    ] {
        assert!(read(garbage, &[]).is_err(), "{garbage:?}");
    }
    // An alert where the ClientHello should be.
    assert!(read(&[21, 3, 3, 0, 2, 2, 40], &[]).is_err());
}

#[test]
fn old_tls_has_own_close_reason() {
    // As TLS 1.1 allows it, without extensions: a random, no session, one suite, no compression.
    let pieces: [&[u8]; 3] = [
        &[22, 3, 1, 0, 45, 1, 0, 0, 41, 3, 2],
        &[7; 32],
        &[0, 0, 2, 0xc0, 0x13, 1, 0],
    ];
    let old = read(&pieces.concat(), &[]).expect_err("it is too old");
    assert_eq!(old.reason, CloseReason::TlsTooOld);
    assert!(!old.alert.is_empty(), "an alert is sent");
    let garbage = read(b"GET / HTTP/1.1\r\n\r\n", &[]).expect_err("it is no ClientHello");
    assert_eq!(garbage.reason, CloseReason::BadHello);
}

#[test]
fn lenient_parser_agrees_with_rustls_and_needs_a_whole_hello() {
    for record in [None, Some(32)] {
        let bytes = written("Shop.Test", &both(), &["h2", "http/1.1"], record);
        let greeting = read(&bytes, &[]).expect("good").expect("whole");
        assert_eq!(Hello::parse_leniently(&bytes), Some(greeting.hello));
        assert!((0..bytes.len()).all(|cut| Hello::parse_leniently(&bytes[..cut]).is_none()));
    }
    assert_eq!(Hello::parse_leniently(b"GET / HTTP/1.1\r\n\r\n"), None);
}

#[test]
fn lenient_parser_reads_names_that_rustls_refuses() {
    let bytes = written("aaaaaaa.test", &both(), &[], None);
    let position = bytes
        .windows(12)
        .position(|text| text == b"aaaaaaa.test")
        .expect("the name");
    for (sent, expected) in [
        (b"MQ.test:8883", Some("mq.test")),
        (b"a/b=c+d.test", Some("a/b=c+d.test")),
        (b"evil\x1b[2J.com", None),
    ] {
        let mut bytes = bytes.clone();
        bytes[position..position + 12].copy_from_slice(sent);
        let hello = Hello::parse_leniently(&bytes).expect("a ClientHello");
        assert_eq!(hello.name.as_deref(), expected);
    }
}

/// A handshake message of type ClientHello and this length, in full records.
fn long(length: usize) -> Vec<u8> {
    let mut message = vec![1, 0, 0, 0];
    message[1..].copy_from_slice(&u32::try_from(length).expect("small").to_be_bytes()[1..]);
    message.resize(4 + length, 0);
    let records = message.chunks(16 << 10).flat_map(|chunk| {
        let [high, low] = u16::try_from(chunk.len()).expect("small").to_be_bytes();
        [&[22, 3, 1, high, low], chunk].concat()
    });
    records.collect()
}

#[test]
fn oversized_hello_is_rejected_early() {
    for length in [HELLO_BYTES, HELLO_BYTES * 2, (1 << 24) - 1] {
        let bytes = long(length);
        let mut reader = HelloReader::default();
        let refused = bytes.chunks(1000).position(|piece| reader.read(piece).is_err());
        assert!(
            refused.is_some_and(|position| position <= HELLO_BYTES / 1000),
            "{length}: {refused:?}"
        );
    }
    // Record headers count toward the limit.
    let bytes = written("a.test", &both(), &[], Some(32));
    let tiny: Vec<u8> = bytes
        .iter()
        .flat_map(|_| [22, 3, 1, 0, 1, 1])
        .cycle()
        .take(HELLO_BYTES * 2)
        .collect();
    let mut reader = HelloReader::default();
    let refused = tiny.chunks(100).position(|piece| reader.read(piece).is_err());
    assert!(
        refused.is_some_and(|position| position <= HELLO_BYTES / 100),
        "{refused:?}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]

    /// For any input and split, the reader does not panic, stays bounded and preserves the bytes.
    #[test]
    fn mutated_hellos_do_not_panic(
        hello in prop::sample::select(vec![None, Some(40), Some(300)]),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..6),
        cuts in prop::collection::vec(any::<prop::sample::Index>(), 0..20),
        more in prop::collection::vec(any::<u8>(), 0..300),
    ) {
        let mut bytes = written("shop.test", &both(), &["h2"], hello);
        bytes.extend_from_slice(&more);
        for (position, value) in &changes {
            let position = position.index(bytes.len());
            bytes[position] = *value;
        }
        let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut.index(bytes.len())).collect();
        cuts.sort_unstable();
        let outcome = read(&bytes, &cuts);
        if changes.is_empty() {
            let name = name(outcome);
            prop_assert_eq!(name.as_deref(), Some("shop.test"));
        }
    }

    #[test]
    fn random_input_stays_bounded(bytes in prop::collection::vec(any::<u8>(), 0..3000)) {
        let mut reader = HelloReader::default();
        for piece in bytes.chunks(97) {
            if !matches!(reader.read(piece), Ok(None)) {
                break;
            }
            prop_assert!(reader.taken() <= HELLO_BYTES);
        }
    }
}
