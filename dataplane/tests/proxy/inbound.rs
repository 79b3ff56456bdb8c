//! Inbound PROXY headers.

use std::io::Write;
use std::net::Shutdown;
use std::time::Duration;

use guideway_dataplane::core::proxy_protocol::Version;
use guideway_plan::plan::{
    Affinity, AffinityKind, BackendSettings, ClientSettings, GuardSettings, Listener, ListenerService, Replication,
};

use super::fixture::{SOURCE, bed, header, incoming, only_session, wait_closed, waiting};
use crate::bed::endpoint::Endpoint;
use crate::bed::recorder::recorded;
use crate::bed::{DRIVERS, End, Port, TestBed, config, dial, pattern, plans, read_exactly, read_to_end};

#[test]
fn header_sets_client_and_preserves_payload() {
    for driver in DRIVERS {
        for version in [Version::V1, Version::V2] {
            let endpoint = Endpoint::echo();
            let trusting = incoming("127.0.0.0/8", false);
            let (bed, address) = bed(driver, &[endpoint.share()], &trusting, &BackendSettings::default());
            let payload = pattern(7, 30_000);
            // In one segment, and byte by byte.
            for whole in [true, false] {
                let mut client = dial(address);
                if whole {
                    let bytes = [header(version), payload.clone()].concat();
                    client.write_all(&bytes).expect("sent");
                } else {
                    for byte in header(version) {
                        client.write_all(&[byte]).expect("sent");
                    }
                    client.write_all(&payload).expect("sent");
                }
                assert_eq!(read_exactly(&client, payload.len()), payload, "{driver:?} {version:?}");
                let row = only_session(&bed);
                assert_eq!(row.client, SOURCE.parse().expect("address"));
                assert_eq!(row.peer, client.local_addr().ok());
                assert_eq!(row.bytes[0], payload.len() as u64, "the header is no payload");
                client.shutdown(Shutdown::Write).expect("shutdown");
                assert_eq!(read_to_end(&client), (Vec::new(), End::Fin));
                bed.wait_sessions(0);
            }
        }
    }
}

#[test]
fn local_header_keeps_peer_address() {
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let trusting = incoming("127.0.0.1", false);
        let (bed, address) = bed(driver, &[endpoint.share()], &trusting, &BackendSettings::default());
        for local in [&b"PROXY UNKNOWN\r\nx"[..], b"\r\n\r\n\0\r\nQUIT\n\x20\x00\x00\x00x"] {
            let mut client = dial(address);
            client.write_all(local).expect("sent");
            assert_eq!(read_exactly(&client, 1), b"x");
            let row = only_session(&bed);
            assert_eq!((Some(row.client), row.peer), (client.local_addr().ok(), None));
            drop(client);
            bed.wait_sessions(0);
        }
    }
}

#[test]
fn untrusted_header_is_discarded() {
    for driver in DRIVERS {
        for (trusted, is_believed) in [("192.0.2.0/24", false), ("127.0.0.0/8", true)] {
            let endpoint = Endpoint::echo();
            let mut settings = incoming(trusted, false);
            std::sync::Arc::make_mut(settings.proxy.as_mut().expect("a policy")).ignores_untrusted = true;
            let (bed, address) = bed(driver, &[endpoint.share()], &settings, &BackendSettings::default());
            let mut client = dial(address);
            client
                .write_all(&[header(Version::V1), b"x".to_vec()].concat())
                .expect("sent");
            assert_eq!(read_exactly(&client, 1), b"x");
            let own = client.local_addr().expect("an address");
            let expected = if is_believed {
                SOURCE.parse().expect("an address")
            } else {
                own
            };
            assert_eq!(only_session(&bed).client, expected, "{driver:?}");
        }
    }
}

#[test]
fn required_header_is_enforced() {
    recorded();
    let long = [&b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x04\x00"[..], &[0; 64]].concat();
    for driver in DRIVERS {
        let cases: [(&str, &str, &[u8]); 6] = [
            ("proxy_untrusted", "192.0.2.0/24", b"PROXY UNKNOWN\r\n"),
            ("proxy_missing", "127.0.0.0/8", b"SSH-2.0-x\r\n"),
            ("proxy_tls_instead", "127.0.0.0/8", b"\x16\x03\x01\x02\x00\x01"),
            ("bad_proxy_header", "127.0.0.0/8", b"PROXY TCP4 1.2.3.4\r\n"),
            ("bad_proxy_header", "127.0.0.0/8", &long),
            ("proxy_timeout", "127.0.0.0/8", b"PROXY TCP4 1.2."),
        ];
        for (reason, trusted, bytes) in cases {
            let (endpoint, _connections) = Endpoint::handing_over();
            let timeout = if reason == "proxy_timeout" {
                Duration::from_millis(50)
            } else {
                crate::bed::TIMEOUT
            };
            let trusting = waiting(trusted, false, timeout);
            let (bed, address) = bed(driver, &[endpoint.share()], &trusting, &BackendSettings::default());
            let mut client = dial(address);
            // An untrusted source is rejected before it sends anything.
            if reason != "proxy_untrusted" {
                client.write_all(bytes).expect("sent");
            }
            assert_eq!(read_to_end(&client), (Vec::new(), End::Reset), "{reason}");
            bed.wait_sessions(0);
            wait_closed(address.port(), reason);
        }
    }
}

#[test]
fn optional_header_admits_plain_clients() {
    let line = header(Version::V1);
    let cases: [(&str, &[u8], bool); 4] = [
        ("127.0.0.1", &line, true),
        ("127.0.0.1", b"PROXIMITY", false),
        ("127.0.0.1", b"\r\n\r\nxyz", false),
        // An untrusted source's header is relayed as payload.
        ("192.0.2.0/24", &line, false),
    ];
    for driver in DRIVERS {
        for (trusted, bytes, named) in cases {
            let endpoint = Endpoint::echo();
            let trusting = incoming(trusted, true);
            let (bed, address) = bed(driver, &[endpoint.share()], &trusting, &BackendSettings::default());
            let mut client = dial(address);
            // In two pieces, the first of which may still become a header.
            client.write_all(&bytes[..3]).expect("sent");
            client.write_all(&bytes[3..]).expect("sent");
            client.write_all(b"end").expect("sent");
            let expected = if named {
                b"end".to_vec()
            } else {
                [bytes, b"end"].concat()
            };
            assert_eq!(read_exactly(&client, expected.len()), expected);
            let row = only_session(&bed);
            assert_eq!(row.client.to_string() == SOURCE, named);
        }
    }
}

#[test]
fn optional_header_allows_server_first_protocols() {
    for driver in DRIVERS {
        let endpoint = Endpoint::named("220 ready");
        let trusting = waiting("127.0.0.1", true, Duration::from_millis(50));
        let (_bed, address) = bed(driver, &[endpoint.share()], &trusting, &BackendSettings::default());
        let client = dial(address);
        assert_eq!(read_exactly(&client, 9), b"220 ready");
    }
}

#[test]
fn affinity_uses_header_address() {
    for driver in DRIVERS {
        let endpoints: Vec<Endpoint> = ["a", "b", "c", "d"].map(Endpoint::named).into();
        let shares: Vec<plans::Share> = endpoints.iter().map(Endpoint::share).collect();
        let port = Port::reserve();
        let trusting = incoming("127.0.0.1", false);
        let mut listener = plans::listener_with(
            port.loopback_key(),
            Some(&shares),
            &trusting,
            &BackendSettings::default(),
        );
        by_client(&mut listener);
        let bed = TestBed::start(config(driver));
        bed.activate(plans::plan(1, &[listener]));
        bed.wait_bound();
        let ask = |host: u8, source_port: u16| {
            let mut client = dial(port.address());
            let line = format!("PROXY TCP4 203.0.113.{host} 192.0.2.1 {source_port} 80\r\n");
            client.write_all(line.as_bytes()).expect("sent");
            read_exactly(&client, 1)
        };
        let first: Vec<Vec<u8>> = (0..32).map(|host| ask(host, 1000)).collect();
        let again: Vec<Vec<u8>> = (0..32).map(|host| ask(host, 2000)).collect();
        assert_eq!(first, again, "one client, one endpoint");
        // All connections share a peer address, which alone would select one endpoint. The chance of a false failure is
        // 4^-31.
        assert!(first.iter().any(|one| *one != first[0]), "clients are told apart");
    }
}

#[test]
fn limits_use_header_address() {
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let guarded = ClientSettings {
            guard: GuardSettings {
                connections_per_client: Some(1),
                ..GuardSettings::default()
            },
            ..incoming("127.0.0.1", false)
        };
        let (_bed, address) = bed(driver, &[endpoint.share()], &guarded, &BackendSettings::default());
        let ask = |host: u8| {
            let mut client = dial(address);
            let line = format!("PROXY TCP4 203.0.113.{host} 192.0.2.1 1000 80\r\nx");
            client.write_all(line.as_bytes()).expect("sent");
            client
        };
        // All of them come from one address.
        let served: Vec<_> = (0..8).map(ask).collect();
        for client in &served {
            assert_eq!(read_exactly(client, 1), b"x");
        }
        assert_eq!(read_to_end(&ask(3)).0, b"", "one more of a client that has its one");
        wait_closed(address.port(), "connection_limit");
    }
}

fn by_client(listener: &mut Listener) {
    let ListenerService::Opaque(service) = &mut listener.service else {
        panic!("an opaque listener")
    };
    let route = service.route.as_mut().expect("a route");
    std::sync::Arc::make_mut(&mut route.pool).affinity = Affinity {
        kind: AffinityKind::ClientIp {
            v4_prefix: 32,
            v6_prefix: 64,
            timeout: Duration::from_secs(60),
        },
        replication: Replication::OnChange,
    };
}
