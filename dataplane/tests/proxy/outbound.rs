//! Outbound PROXY headers.

use std::io::{Read, Write};
use std::net::Shutdown;

use guideway_dataplane::core::proxy_protocol::{Version, tlv};
use guideway_plan::plan::{ClientSettings, ProxyOut};

use super::fixture::{DIALLED, SOURCE, V1, V2, bed, header, incoming, only_session, outgoing, read_header};
use crate::bed::endpoint::Endpoint;
use crate::bed::recorder::recorded;
use crate::bed::{DRIVERS, End, dial, eventually, pattern, plans, read_exactly, read_to_end};

#[test]
fn endpoint_receives_client_address() {
    for driver in DRIVERS {
        for (out, version) in [(V1, Version::V1), (V2, Version::V2)] {
            for client_first in [true, false] {
                let (endpoint, connections) = Endpoint::handing_over();
                let backend = outgoing(out);
                let (bed, address) = bed(driver, &[endpoint.share()], &ClientSettings::default(), &backend);
                let mut client = dial(address);
                if client_first {
                    client.write_all(b"question").expect("sent");
                }
                let mut server = connections.next();
                let (header, mut rest) = read_header(&server);
                assert_eq!(header.version, version);
                let said = header.addresses.expect("addresses");
                assert_eq!(Some(said.source()), client.local_addr().ok());
                assert_eq!(said.destination(), address);
                if version == Version::V2 {
                    let row = only_session(&bed);
                    let id = header.tlvs.text(tlv::UNIQUE_ID).expect("a name");
                    assert!(
                        id.ends_with(&format!("-{:x}-{:x}", row.id.index, row.id.generation)),
                        "{id}"
                    );
                }
                // Relaying continues normally after the header.
                if !client_first {
                    server.write_all(b"220 ready").expect("sent");
                    assert_eq!(read_exactly(&client, 9), b"220 ready");
                    client.write_all(b"question").expect("sent");
                }
                while rest.len() < 8 {
                    rest.extend(read_exactly(&server, 8 - rest.len()));
                }
                assert_eq!(rest, b"question");
                server.write_all(b"answer").expect("sent");
                assert_eq!(read_exactly(&client, 6), b"answer");
                drop(server);
                assert_eq!(read_to_end(&client), (Vec::new(), End::Fin));
            }
        }
    }
}

#[test]
fn bulk_and_many_messages_pass_behind_a_header() {
    for driver in DRIVERS {
        let endpoint = Endpoint::serve(|stream| {
            let (_, rest) = read_header(&stream);
            let mut stream = stream;
            if stream.write_all(&rest).is_ok() {
                crate::bed::endpoint::echo(stream);
            }
        });
        let (_bed, address) = bed(driver, &[endpoint.share()], &ClientSettings::default(), &outgoing(V2));
        let client = dial(address);
        for number in 0..200u64 {
            let message = pattern(number, 100);
            (&client).write_all(&message).expect("sent");
            assert_eq!(read_exactly(&client, 100), message);
        }
        let bulk = pattern(1, 8 << 20);
        let found = std::thread::scope(|scope| {
            scope.spawn(|| {
                (&client).write_all(&bulk).expect("sent");
                client.shutdown(Shutdown::Write).expect("shutdown");
            });
            read_to_end(&client)
        });
        assert!(found == (bulk, End::Fin), "the echo is intact");
    }
}

#[test]
fn redispatch_sends_fresh_header() {
    for driver in DRIVERS {
        let (endpoint, connections) = Endpoint::handing_over();
        let shares = [endpoint.share(), plans::endpoint(plans::closed_address())];
        let (_bed, address) = bed(driver, &shares, &ClientSettings::default(), &outgoing(V1));
        // Some of eight clients try the dead endpoint first. Once in 256 runs none does, which weakens the test but
        // does not fail it.
        for _ in 0..8 {
            let mut client = dial(address);
            client.write_all(b"hello").expect("sent");
            let server = connections.next();
            let (header, mut rest) = read_header(&server);
            let said = header.addresses.expect("addresses");
            assert_eq!(Some(said.source()), client.local_addr().ok());
            rest.extend(read_exactly(&server, 5 - rest.len()));
            assert_eq!(rest, b"hello");
        }
    }
}

#[test]
fn inbound_header_is_forwarded() {
    for driver in DRIVERS {
        let (endpoint, connections) = Endpoint::handing_over();
        let (_bed, address) = bed(
            driver,
            &[endpoint.share()],
            &incoming("127.0.0.1", false),
            &outgoing(V2),
        );
        let mut client = dial(address);
        client.write_all(&header(Version::V2)).expect("sent");
        let (header, _) = read_header(&connections.next());
        let said = header.addresses.expect("addresses");
        assert_eq!(said.source().to_string(), SOURCE);
        assert_eq!(said.destination().to_string(), DIALLED);
        assert_eq!(header.tlvs.text(tlv::AUTHORITY), Some("front.example"));
        let id = header.tlvs.text(tlv::UNIQUE_ID).expect("a name");
        assert_ne!(id, "front-1", "a session has a name of its own");
        assert_eq!(header.tlvs.iter().filter(|(kind, _)| *kind == tlv::CRC32C).count(), 1);
    }
}

#[test]
fn rejected_header_is_counted() {
    recorded();
    for driver in DRIVERS {
        let endpoint = Endpoint::serve(|mut stream| {
            let mut byte = [0];
            stream.read_exact(&mut byte).ok();
        });
        let out = ProxyOut { checksum: false, ..V2 };
        let (_bed, address) = bed(driver, &[endpoint.share()], &ClientSettings::default(), &outgoing(out));
        // A close that takes over 10 ms on a busy machine is not counted, so retry.
        eventually("an endpoint that closes at once", || {
            let mut client = dial(address);
            let mut rest = Vec::new();
            client.read_to_end(&mut rest).ok();
            let values = recorded().values(&format!("endpoint={}", endpoint.address()));
            if values
                .keys()
                .any(|name| name.starts_with("proxy_headers_rejected_total"))
            {
                Ok(())
            } else {
                Err(format!("{values:?}"))
            }
        });
    }
}
