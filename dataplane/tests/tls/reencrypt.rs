//! TLS termination with re-encryption to the endpoint.

use std::io::{Read, Write};
use std::time::Duration;

use guideway_dataplane::Config;
use guideway_plan::plan::{BackendTls, ListenerService};

use super::terminate::exchange;
use crate::bed::endpoint::{Blackhole, Endpoint};
use crate::bed::tls::{self, Authority, Client, TlsTestBed, VERSIONS, listener, route, send_close_notify, terminate};
use crate::bed::{DRIVERS, End, Port, TestBed, config, dial, plans, read_exactly, read_to_end};

/// A terminating port whose endpoints have a BackendTLSPolicy.
fn reencrypting(config: Config, front: &Authority, shares: &[plans::Share], policy: BackendTls) -> TlsTestBed {
    let handling = terminate(&[front.identity(&["a.test"]).secret("test/one", "1")]);
    TlsTestBed::start(config, &[listener("", handling, &[route("", shares, Some(policy))])])
}

/// Closed, whether before or after its own handshake was done.
fn expect_closed(outcome: std::io::Result<Client>) {
    if let Ok(client) = outcome {
        assert_eq!(read_to_end(&client.sock).1, End::Reset);
    }
}

#[test]
fn endpoint_certificate_names_are_verified() {
    let (front, back) = (Authority::new(), Authority::new());
    let trust = front.client(&VERSIONS);
    let uri = "spiffe://cluster.test/ns/shop";
    let cases: [(&[&str], &[&str], bool); 9] = [
        (&["shop.inside.test"], &[], true),
        (&["*.inside.test"], &[], true),
        (&["outside.test"], &[], false),
        (&["shop.inside.test"], &["other.test"], false),
        (&["other.test"], &["nobody.test", "other.test"], true),
        (&["*.other.test"], &["*.other.test"], true),
        (&["x.test", uri], &[uri], true),
        (&["shop.inside.test", "spiffe://cluster.test/ns/other"], &[uri], false),
        (&["shop.inside.test"], &[uri], false),
    ];
    for driver in DRIVERS {
        for (carried, wanted, good) in cases {
            let endpoint = back.identity(carried).echo("verified");
            let policy = back.policy("shop.inside.test", wanted);
            let bed = reencrypting(config(driver), &front, &[endpoint.share()], policy);
            let outcome = bed.connect("a.test", &trust);
            if good {
                let mut client = outcome.expect("handshake");
                assert_eq!(tls::read_exactly(&mut client, 8), b"verified", "{carried:?} {wanted:?}");
            } else {
                expect_closed(outcome);
                bed.bed.wait_sessions(0);
            }
        }
    }
}

#[test]
fn unverified_endpoint_gets_no_data() {
    let (front, back) = (Authority::new(), Authority::new());
    let trust = front.client(&VERSIONS);
    for driver in DRIVERS {
        let stranger = Authority::new().identity(&["inside.test"]).echo("stranger");
        let (plain, heard) = Endpoint::handing_over();
        for (share, policy) in [
            (stranger.share(), back.policy("inside.test", &[])),
            (plain.share(), back.policy("inside.test", &[])),
            (plain.share(), back.policy("no DNS name", &[])),
        ] {
            let bed = reencrypting(config(driver), &front, &[share], policy);
            let outcome = bed.connect("a.test", &trust).and_then(|mut client| {
                client.write_all(b"secret")?;
                Ok(client)
            });
            if share == plain.share() {
                // The endpoint gets at most a ClientHello, and replies in plaintext.
                let mut server = heard.next();
                server.write_all(b"220 mail.test ESMTP\r\n").ok();
                let (bytes, _) = read_to_end(&server);
                assert!(!bytes.windows(6).any(|bytes| bytes == b"secret"));
                assert!(bytes.is_empty() || bytes[0] == 22, "{bytes:?}");
            }
            if let Ok(client) = outcome {
                // rustls hides the error of the write that the reset failed, and a socket tells its error only once:
                // what is left to see may be a plain end.
                read_to_end(&client.sock);
            }
            bed.bed.wait_sessions(0);
        }
    }
}

/// With io_uring the first bytes could be linked to the connect, and so leave unencrypted.
#[test]
fn plaintext_of_a_tcp_listener_reaches_the_endpoint_in_tls() {
    let back = Authority::new();
    for driver in DRIVERS {
        let endpoint = back.identity(&["inside.test"]).echo("inside");
        let port = Port::reserve();
        let mut listener = plans::listener(port.loopback_key(), None);
        if let ListenerService::Opaque(service) = &mut listener.service {
            service.route = Some(route("", &[endpoint.share()], Some(back.policy("inside.test", &[]))).1);
        }
        let bed = TestBed::start(config(driver));
        bed.activate(plans::plan(1, &[listener]));
        bed.wait_bound();
        for _ in 0..20 {
            let mut client = dial(port.address());
            client.write_all(b"first").expect("write");
            assert_eq!(read_exactly(&client, 11), b"insidefirst");
        }
    }
}

#[test]
fn verification_failure_causes_redispatch() {
    let (front, back) = (Authority::new(), Authority::new());
    let trust = front.client(&VERSIONS);
    for driver in DRIVERS {
        let stranger = Authority::new().identity(&["inside.test"]).echo("stranger");
        let friend = back.identity(&["inside.test"]).echo("friend");
        let silent = Blackhole::open();
        let shares = [stranger.share(), friend.share(), silent.share()];
        let quick = Config {
            connect_timeout: Duration::from_millis(500),
            ..config(driver)
        };
        let bed = reencrypting(quick, &front, &shares, back.policy("inside.test", &[]));
        for _ in 0..6 {
            let mut client = bed.connect("a.test", &trust).expect("handshake");
            assert_eq!(tls::read_exactly(&mut client, 6), b"friend");
        }
    }
}

#[test]
fn upstream_handshake_times_out() {
    let (front, back) = (Authority::new(), Authority::new());
    for driver in DRIVERS {
        let (mute, _connections) = Endpoint::handing_over();
        let quick = Config {
            connect_timeout: Duration::from_millis(100),
            ..config(driver)
        };
        let bed = reencrypting(quick, &front, &[mute.share()], back.policy("inside.test", &[]));
        expect_closed(bed.connect("a.test", &front.client(&VERSIONS)));
        bed.bed.wait_sessions(0);
    }
}

#[test]
fn close_notify_propagates_both_ways() {
    let (front, back) = (Authority::new(), Authority::new());
    let trust = front.client(&VERSIONS);
    for driver in DRIVERS {
        // Sends close_notify first, then reports what it receives until the client's close_notify.
        let endpoint = back.identity(&["inside.test"]).endpoint(|mut stream| {
            stream.write_all(b"bye").expect("write");
            send_close_notify(&mut stream.conn, &mut stream.sock);
            let mut heard = Vec::new();
            stream.read_to_end(&mut heard).expect("close_notify");
            assert_eq!(heard, b"so long");
        });
        let bed = reencrypting(
            config(driver),
            &front,
            &[endpoint.share()],
            back.policy("inside.test", &[]),
        );
        let mut client = bed.connect("a.test", &trust).expect("handshake");
        let mut bytes = Vec::new();
        client.read_to_end(&mut bytes).expect("close_notify");
        assert_eq!(bytes, b"bye");
        client.write_all(b"so long").expect("write");
        send_close_notify(&mut client.conn, &mut client.sock);
        bed.bed.wait_sessions(0);

        // The client closes first, and the endpoint echoes the close.
        let endpoint = back.identity(&["inside.test"]).echo("");
        let bed = reencrypting(
            config(driver),
            &front,
            &[endpoint.share()],
            back.policy("inside.test", &[]),
        );
        let mut client = bed.connect("a.test", &trust).expect("handshake");
        client.write_all(b"echo").expect("write");
        send_close_notify(&mut client.conn, &mut client.sock);
        let mut bytes = Vec::new();
        client.read_to_end(&mut bytes).expect("close_notify");
        assert_eq!(bytes, b"echo");
        bed.bed.wait_sessions(0);
    }
}

#[test]
fn endpoint_truncation_is_not_clean_eof() {
    let (front, back) = (Authority::new(), Authority::new());
    for driver in DRIVERS {
        let endpoint = back.identity(&["inside.test"]).endpoint(|mut stream| {
            stream.write_all(b"half").ok();
            stream.sock.shutdown(std::net::Shutdown::Write).ok();
            stream.sock.read_to_end(&mut Vec::new()).ok();
        });
        let bed = reencrypting(
            config(driver),
            &front,
            &[endpoint.share()],
            back.policy("inside.test", &[]),
        );
        let client = bed.connect("a.test", &front.client(&VERSIONS)).expect("handshake");
        assert_eq!(read_to_end(&client.sock).1, End::Reset);
        bed.bed.wait_sessions(0);
    }
}

#[test]
fn bidirectional_bulk_transfer_is_intact() {
    let (front, back) = (Authority::new(), Authority::new());
    for driver in DRIVERS {
        let endpoint = back.identity(&["inside.test"]).echo("");
        let bed = reencrypting(
            config(driver),
            &front,
            &[endpoint.share()],
            back.policy("inside.test", &[]),
        );
        exchange(
            bed.connect("a.test", &front.client(&VERSIONS)).expect("handshake"),
            48 << 20,
        );
        bed.bed.wait_sessions(0);
    }
}
