//! Unmatched, invalid and slow ClientHellos.

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_dataplane::{Config, Driver};
use guideway_plan::plan::{ClientSettings, TlsHandling};

use crate::bed::endpoint::Endpoint;
use crate::bed::tls::{Authority, TlsTestBed, VERSIONS, client_hello, listener, route};
use crate::bed::{DRIVERS, End, TIMEOUT, config, plans, read_exactly, read_to_end};

/// A port that knows `a.test` and nothing else.
fn only_a(config: Config, endpoint: &Endpoint) -> TlsTestBed {
    let route = route("a.test", &[endpoint.share()], None);
    TlsTestBed::start(config, &[listener("", TlsHandling::Passthrough, &[route])])
}

fn with_one_queue(driver: Driver) -> Config {
    Config {
        threads: NonZeroUsize::MIN,
        ..config(driver)
    }
}

fn said(mut client: TcpStream, bytes: &[u8]) -> (Vec<u8>, End) {
    client.write_all(bytes).expect("write");
    read_to_end(&client)
}

#[test]
fn unmatched_sni_is_reset() {
    let trust = Authority::new().client(&VERSIONS);
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let bed = only_a(config(driver), &endpoint);
        for name in ["b.test", "x.a.test", "test", "192.0.2.1"] {
            let answer = said(bed.dial(), &client_hello(name, &trust));
            assert_eq!(answer, (Vec::new(), End::Reset), "{name}");
        }
        bed.bed.wait_sessions(0);
    }
}

#[test]
fn sni_is_case_insensitive() {
    let trust = Authority::new().client(&VERSIONS);
    for driver in DRIVERS {
        let (endpoint, connections) = Endpoint::handing_over();
        let bed = only_a(config(driver), &endpoint);
        let mut hello = client_hello("a.test", &trust);
        let place = hello.windows(6).position(|bytes| bytes == b"a.test").expect("name");
        hello[place..place + 6].copy_from_slice(b"A.TeSt");
        let mut client = bed.dial();
        client.write_all(&hello).expect("write");
        assert_eq!(read_exactly(&connections.next(), hello.len()), hello);
    }
}

#[test]
fn invalid_hello_is_rejected_immediately() {
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let bed = only_a(config(driver), &endpoint);
        for garbage in [
            &b"GET / HTTP/1.1\r\nHost: a.test\r\n\r\n"[..],
            &[0; 100],
            &[22, 3, 1, 0, 0],
        ] {
            let (bytes, _) = said(bed.dial(), garbage);
            assert!(bytes.is_empty() || bytes[0] == 21, "{garbage:?}: {bytes:?}");
        }
        // A handshake message of 16 MiB, of which more than 64 KiB come.
        let mut client = bed.dial();
        let record = [&[22, 3, 1, 0x40, 0][..], &[1, 255, 255, 255], &[0; 0x4000 - 4]].concat();
        let more = [&[22, 3, 1, 0x40, 0][..], &[0; 0x4000]].concat();
        // It may be reset before all of it is written.
        client.write_all(&record).ok();
        for _ in 0..5 {
            client.write_all(&more).ok();
        }
        read_to_end(&client);
        bed.bed.wait_sessions(0);
    }
}

#[test]
fn fin_before_complete_hello_closes_session() {
    let trust = Authority::new().client(&VERSIONS);
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let bed = only_a(config(driver), &endpoint);
        for (length, end) in [(0, End::Fin), (100, End::Reset)] {
            let mut client = bed.dial();
            client
                .write_all(&client_hello("a.test", &trust)[..length])
                .expect("write");
            client.shutdown(Shutdown::Write).expect("shutdown");
            assert_eq!(read_to_end(&client), (Vec::new(), end));
        }
        bed.bed.wait_sessions(0);
    }
}

#[test]
fn slow_hello_times_out() {
    let trust = Authority::new().client(&VERSIONS);
    let hello = client_hello("a.test", &trust);
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let bed = only_a(
            Config {
                handshake_timeout: Duration::from_millis(200),
                ..config(driver)
            },
            &endpoint,
        );
        let silent = bed.dial();
        let mut drip = bed.dial();
        // Until it is cut off, each byte is late enough to be a segment of its own.
        for byte in &hello[..hello.len() - 1] {
            if drip.write_all(&[*byte]).is_err() || bed.bed.plane.stats().sessions == 0 {
                break;
            }
        }
        assert_eq!(read_to_end(&drip), (Vec::new(), End::Reset));
        assert_eq!(read_to_end(&silent), (Vec::new(), End::Reset));
        bed.bed.wait_sessions(0);
    }
}

#[test]
fn silent_client_survives_deferred_accept() {
    let hello = client_hello("a.test", &Authority::new().client(&VERSIONS));
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let patient = Config {
            handshake_timeout: TIMEOUT,
            ..with_one_queue(driver)
        };
        let bed = only_a(patient, &endpoint);
        let passes = |mut client: TcpStream| {
            client.write_all(&hello).expect("write");
            assert_eq!(read_exactly(&client, hello.len()), hello);
        };
        // A served client proves that the worker has set up the socket.
        passes(bed.dial());
        bed.bed.wait_sessions(0);
        let began = Instant::now();
        let late = bed.dial();
        bed.bed.wait_sessions(1);
        assert!(began.elapsed() >= Duration::from_millis(900), "{:?}", began.elapsed());
        passes(late);
    }
}

#[test]
fn switch_to_tcp_disables_deferred_accept() {
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let bed = only_a(with_one_queue(driver), &endpoint);
        let opaque = plans::listener(bed.port.loopback_key(), Some(&[endpoint.share()]));
        bed.bed.activate(plans::plan(2, &[opaque]));
        let (_silent, mut next) = (bed.dial(), bed.dial());
        next.write_all(b"x").expect("write");
        assert_eq!(read_exactly(&next, 1), b"x");
        assert_eq!(bed.bed.plane.stats().sessions, 2, "accepted in arrival order");
    }
}

#[test]
fn port_uses_longest_handshake_timeout() {
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let mut listeners = vec![];
        for (name, timeout) in [("a.test", 100), ("b.test", 300)] {
            let route = route(name, &[endpoint.share()], None);
            let mut listener = listener(name, TlsHandling::Passthrough, &[route]);
            listener.settings = Arc::new(ClientSettings {
                handshake_timeout: Some(Duration::from_millis(timeout)),
                ..ClientSettings::default()
            });
            listeners.push(listener);
        }
        let bed = TlsTestBed::start(config(driver), &listeners);
        let began = Instant::now();
        // Send one byte, or the deferred accept would start the timeout a second later.
        assert_eq!(said(bed.dial(), &[22]), (Vec::new(), End::Reset));
        assert!(began.elapsed() >= Duration::from_millis(300), "{:?}", began.elapsed());
    }
}

/// A port whose listener for `a.test` sends plaintext clients to the route of `name`.
fn with_plaintext_route(driver: Driver, endpoint: &Endpoint, name: &str) -> TlsTestBed {
    let mut listeners = ["a.test", "b.test"]
        .map(|own| listener(own, TlsHandling::Passthrough, &[route(own, &[endpoint.share()], None)]));
    listeners[0].settings = Arc::new(ClientSettings {
        plaintext_hostname: Some(name.to_owned()),
        ..ClientSettings::default()
    });
    for listener in &mut listeners {
        Arc::make_mut(&mut listener.settings).handshake_timeout = Some(Duration::from_millis(100));
    }
    TlsTestBed::start(config(driver), &listeners)
}

#[test]
fn plaintext_clients_get_their_route() {
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let bed = with_plaintext_route(driver, &endpoint, "a.test");
        // The second is the start of a TLS record, which the timeout ends.
        for first in [&b"SSH-2.0-client\r\n"[..], &[22, 3]] {
            let mut client = bed.dial();
            client.write_all(first).expect("write");
            assert_eq!(read_exactly(&client, first.len()), first, "{driver:?}");
            client.write_all(b"more").expect("write");
            assert_eq!(read_exactly(&client, 4), b"more", "{driver:?}");
        }
        let mut client = bed.dial();
        client.write_all(&[22]).expect("write");
        client.shutdown(Shutdown::Write).expect("shutdown");
        assert_eq!(read_to_end(&client), (vec![22], End::Fin), "{driver:?}");
    }
}

#[test]
fn plaintext_route_of_another_listener_is_not_used() {
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let bed = with_plaintext_route(driver, &endpoint, "b.test");
        assert_eq!(said(bed.dial(), &[22]), (Vec::new(), End::Reset));
    }
}
