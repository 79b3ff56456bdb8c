//! Admission control on a TLS port, before and after routing.

use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;

use guideway_dataplane::{Config, Driver};
use guideway_plan::plan::{GuardSettings, TlsHandling, TlsListener};

use super::clients::{at_once, dial_from, expect_reset, filter, is_reset, settings, source};
use crate::bed::endpoint::Endpoint;
use crate::bed::recorder::recorded;
use crate::bed::tls::{Authority, TlsTestBed, VERSIONS, client_hello, listener, route};
use crate::bed::{DRIVERS, TIMEOUT, config, eventually, read_exactly};

/// Passes a name through to an endpoint.
fn guarded(name: &str, endpoint: &Endpoint, guard: &GuardSettings) -> TlsListener {
    let route = route(name, &[endpoint.share()], None);
    let mut listener = listener(name, TlsHandling::Passthrough, &[route]);
    listener.settings = Arc::new(settings(guard.clone()));
    listener
}

fn patient(driver: Driver) -> Config {
    Config {
        handshake_timeout: TIMEOUT,
        ..config(driver)
    }
}

/// Sends a ClientHello for `name`; returns whether it is answered.
fn hello_is_answered(mut client: &TcpStream, name: &str) -> bool {
    let hello = client_hello(name, &Authority::new().client(&VERSIONS));
    if let Err(error) = client.write_all(&hello) {
        assert!(is_reset(&error), "{error}");
        return false;
    }
    let mut first = [0];
    match client.peek(&mut first) {
        Ok(1) => read_exactly(client, hello.len()) == hello,
        // A reset is reported once; another read would return EOF.
        Err(error) if is_reset(&error) => false,
        other => panic!("neither answered nor reset: {other:?}"),
    }
}

/// Whether a silent client has been rejected.
fn is_over(client: &TcpStream) -> bool {
    client.set_nonblocking(true).expect("mode");
    let found = client.peek(&mut [0]);
    client.set_nonblocking(false).expect("mode");
    found.is_ok() || found.is_err_and(|error| is_reset(&error))
}

#[test]
fn port_acl_rejects_before_client_hello() {
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let only = |network: &str| GuardSettings {
            sources: Some(filter(false, &[(network, true)])),
            ..GuardSettings::default()
        };
        let listeners = [
            guarded("a.test", &endpoint, &only("127.0.1.0/24")),
            guarded("b.test", &endpoint, &only("127.0.2.0/24")),
        ];
        let bed = TlsTestBed::start(patient(driver), &listeners);
        let dial = |third| dial_from(source(third, 1), bed.address());
        expect_reset(&mut dial(3));
        bed.bed.wait_sessions(0);
        // This client may send its ClientHello.
        let silent = dial(1);
        bed.bed.wait_sessions(1);
        assert!(hello_is_answered(&silent, "a.test") && hello_is_answered(&dial(2), "b.test"));
        assert!(!hello_is_answered(&dial(1), "b.test") && !hello_is_answered(&dial(2), "a.test"));
    }
}

#[test]
fn silent_clients_count_against_common_limit() {
    let guard = GuardSettings {
        connections_per_client: Some(3),
        ..GuardSettings::default()
    };
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let listeners = ["a.test", "b.test"].map(|name| guarded(name, &endpoint, &guard));
        let bed = TlsTestBed::start(patient(driver), &listeners);
        let dial = |fourth| dial_from(source(1, fourth), bed.address());
        let mut held: Vec<TcpStream> = (0..3).map(|_| dial(1)).collect();
        bed.bed.wait_sessions(3);
        expect_reset(&mut dial(1));
        assert!(hello_is_answered(&dial(2), "a.test"));
        // Routing does not count a session twice.
        assert!(hello_is_answered(&held[0], "b.test") && hello_is_answered(&held[1], "a.test"));
        expect_reset(&mut dial(1));
        held.clear();
        eventually("its sessions to end", || match hello_is_answered(&dial(1), "a.test") {
            true => Ok(()),
            false => Err("it is refused"),
        });
    }
}

#[test]
fn listener_limits_apply_after_routing() {
    let limited = |most| GuardSettings {
        connections: Some(most),
        rate_per_client: at_once(u64::from(most) + 1),
        ..GuardSettings::default()
    };
    for driver in DRIVERS {
        recorded();
        let endpoint = Endpoint::echo();
        let listeners = [
            guarded("a.test", &endpoint, &limited(1)),
            guarded("b.test", &endpoint, &limited(2)),
        ];
        let bed = TlsTestBed::start(patient(driver), &listeners);
        let dial = || dial_from(source(1, 1), bed.address());
        let mut held = Vec::new();
        for (name, expected) in [
            ("a.test", true),
            ("a.test", false),
            ("b.test", true),
            ("b.test", true),
            ("b.test", false),
        ] {
            let client = dial();
            assert_eq!(hello_is_answered(&client, name), expected, "{name}");
            held.push(client);
        }
    }
}

#[test]
fn unrouted_sessions_share_summed_limit() {
    let limited = |connections, rate| GuardSettings {
        connections,
        rate,
        ..GuardSettings::default()
    };
    for driver in DRIVERS {
        for (guards, slots) in [
            (vec![limited(Some(2), None)], 2_u8),
            (vec![limited(Some(1), None), limited(Some(2), None)], 3),
            (vec![limited(None, at_once(1)), limited(None, at_once(3))], 4),
        ] {
            let endpoint = Endpoint::echo();
            let names = ["a.test", "b.test"];
            let listeners: Vec<TlsListener> = names
                .iter()
                .zip(&guards)
                .map(|(name, guard)| guarded(name, &endpoint, guard))
                .collect();
            let bed = TlsTestBed::start(patient(driver), &listeners);
            // Each from an address of its own, and three too many.
            let mut silent: Vec<TcpStream> = (1..=slots + 3)
                .map(|fourth| dial_from(source(2, fourth), bed.address()))
                .collect();
            eventually("three to be refused", || {
                silent.retain(|client| !is_over(client));
                match silent.len() {
                    left if left == usize::from(slots) => Ok(()),
                    left => Err(format!("{left} are in")),
                }
            });
            // An admitted client can still be routed.
            assert!(hello_is_answered(&silent[0], names[guards.len() - 1]));
        }
    }
}

#[test]
fn unlimited_listener_disables_port_limit() {
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let limited = GuardSettings {
            connections: Some(1),
            ..GuardSettings::default()
        };
        let listeners = [
            guarded("a.test", &endpoint, &limited),
            guarded("b.test", &endpoint, &GuardSettings::default()),
        ];
        let bed = TlsTestBed::start(patient(driver), &listeners);
        let clients: Vec<TcpStream> = (1..6)
            .map(|fourth| dial_from(source(2, fourth), bed.address()))
            .collect();
        bed.bed.wait_sessions(5);
        assert!(clients.iter().all(|client| hello_is_answered(client, "b.test")));
    }
}

#[test]
fn routing_releases_port_slot() {
    let limited = GuardSettings {
        connections: Some(1),
        ..GuardSettings::default()
    };
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let listeners = ["a.test", "b.test"].map(|name| guarded(name, &endpoint, &limited));
        let bed = TlsTestBed::start(patient(driver), &listeners);
        let held = dial_from(source(3, 1), bed.address());
        assert!(hello_is_answered(&held, "a.test"));
        // The session outlives its listener.
        bed.activate(2, &listeners[1..]);
        assert!(hello_is_answered(&dial_from(source(3, 2), bed.address()), "b.test"));
        bed.bed.wait_sessions(1);
    }
}

#[test]
fn port_sums_per_client_limits() {
    let limited = |most| GuardSettings {
        connections: Some(2),
        connections_per_client: Some(most),
        ..GuardSettings::default()
    };
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let listeners = [
            guarded("a.test", &endpoint, &limited(1)),
            guarded("b.test", &endpoint, &limited(2)),
        ];
        let bed = TlsTestBed::start(patient(driver), &listeners);
        let dial = |fourth| dial_from(source(4, fourth), bed.address());
        // The port has four slots, and at most three per client.
        let silent = [dial(1), dial(1), dial(1)];
        bed.bed.wait_sessions(3);
        expect_reset(&mut dial(1));
        let other = dial(2);
        assert!(hello_is_answered(&other, "a.test"));
        // After routing, each listener's own limit applies.
        let served = silent.each_ref().map(|client| hello_is_answered(client, "b.test"));
        assert_eq!(served, [true, true, false]);
        assert!(hello_is_answered(&dial(1), "a.test"));
    }
}

#[test]
fn partial_client_limits_disable_port_limit() {
    let limited = |connections_per_client, rate_per_client| GuardSettings {
        connections: Some(2),
        rate: at_once(2),
        connections_per_client,
        rate_per_client,
        ..GuardSettings::default()
    };
    for driver in DRIVERS {
        let endpoint = Endpoint::echo();
        let listeners = [
            guarded("a.test", &endpoint, &limited(None, None)),
            guarded("b.test", &endpoint, &limited(Some(1), at_once(1))),
        ];
        let bed = TlsTestBed::start(patient(driver), &listeners);
        let silent: Vec<TcpStream> = (0..6).map(|_| dial_from(source(4, 1), bed.address())).collect();
        bed.bed.wait_sessions(6);
        assert!(hello_is_answered(&dial_from(source(4, 2), bed.address()), "b.test"));
        assert!(!silent.iter().any(is_over));
    }
}
