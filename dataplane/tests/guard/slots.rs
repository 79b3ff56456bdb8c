//! Endpoint connection limits and their wait queues.

use std::time::Duration;

use guideway_dataplane::Driver;
use guideway_plan::plan::{BackendSettings, ClientSettings};

use super::clients::{EchoOutcome, expect_closed, expect_reset, expect_silence, try_echo};
use crate::bed::endpoint::Endpoint;
use crate::bed::plans::{self, Share};
use crate::bed::recorder::recorded;
use crate::bed::{DRIVERS, Port, TIMEOUT, TestBed, config, dial, read_exactly};

fn start(driver: Driver, shares: &[Share], backend: &BackendSettings) -> (TestBed, Port) {
    recorded();
    let (bed, port) = (TestBed::start(config(driver)), Port::reserve());
    let client = ClientSettings::default();
    let listener = plans::listener_with(port.loopback_key(), Some(shares), &client, backend);
    bed.activate(plans::plan(1, &[listener]));
    bed.wait_bound();
    (bed, port)
}

#[test]
fn waiting_sessions_get_freed_slots() {
    for driver in DRIVERS {
        let endpoint = Endpoint::named("served");
        let backend = BackendSettings {
            max_connections: Some(2),
            max_waiting: 3,
            connect_timeout: Some(TIMEOUT),
            ..BackendSettings::default()
        };
        let (bed, port) = start(driver, &[endpoint.share()], &backend);
        let mut served = vec![dial(port.address()), dial(port.address())];
        for client in &served {
            assert_eq!(read_exactly(client, 6), b"served");
        }
        let mut waiting: Vec<_> = (0..3).map(|_| dial(port.address())).collect();
        bed.wait_sessions(5);
        for client in &mut waiting {
            expect_silence(client);
        }
        expect_reset(&mut dial(port.address()));
        expect_closed(port.number(), "endpoint_limit", 1.0);
        // The closing and the waiting sessions may be on different workers.
        while !waiting.is_empty() {
            drop(served.pop());
            let next = crate::bed::eventually("a waiting session is served", || {
                let mut first = [0];
                let place = waiting.iter().position(|client| {
                    client.set_nonblocking(true).expect("mode");
                    matches!(client.peek(&mut first), Ok(1))
                });
                place.ok_or("none")
            });
            let client = waiting.remove(next);
            client.set_nonblocking(false).expect("mode");
            assert_eq!(read_exactly(&client, 6), b"served");
            served.push(client);
        }
    }
}

#[test]
fn waiting_session_skips_removed_endpoint() {
    for driver in DRIVERS {
        let [old, new] = [Endpoint::named("old"), Endpoint::named("new")];
        let backend = BackendSettings {
            max_connections: Some(1),
            max_waiting: 1,
            connect_timeout: Some(TIMEOUT),
            ..BackendSettings::default()
        };
        let (bed, port) = start(driver, &[old.share()], &backend);
        let served = dial(port.address());
        assert_eq!(read_exactly(&served, 3), b"old");
        let mut waiting = dial(port.address());
        bed.wait_sessions(2);
        expect_silence(&mut waiting);
        let client = ClientSettings::default();
        let listener = plans::listener_with(port.loopback_key(), Some(&[new.share()]), &client, &backend);
        bed.activate(plans::plan(2, &[listener]));
        drop(served);
        assert_eq!(read_exactly(&waiting, 3), b"new");
    }
}

#[test]
fn wait_timeout_causes_redispatch() {
    for driver in DRIVERS {
        let endpoints = [Endpoint::echo(), Endpoint::echo()];
        let backend = BackendSettings {
            max_connections: Some(1),
            max_waiting: 10,
            connect_timeout: Some(Duration::from_millis(50)),
            ..BackendSettings::default()
        };
        let shares = [endpoints[0].share(), endpoints[1].share()];
        let (bed, port) = start(driver, &shares, &backend);
        let mut held = [dial(port.address()), dial(port.address())];
        for client in &mut held {
            assert_eq!(try_echo(client), EchoOutcome::Served);
        }
        assert_eq!(try_echo(&mut dial(port.address())), EchoOutcome::Reset);
        expect_closed(port.number(), "endpoint_limit", 1.0);
        bed.wait_sessions(2);
    }
}

#[test]
fn queue_timeout_replaces_the_connect_timeout() {
    let short = Duration::from_millis(1);
    for (driver, is_patient) in DRIVERS.into_iter().flat_map(|driver| [(driver, true), (driver, false)]) {
        let endpoint = Endpoint::named("served");
        let backend = BackendSettings {
            max_connections: Some(1),
            max_waiting: 10,
            connect_timeout: Some(if is_patient { 500 * short } else { 100 * TIMEOUT }),
            queue_timeout: Some(if is_patient { 100 * TIMEOUT } else { short }),
            ..BackendSettings::default()
        };
        let (_bed, port) = start(driver, &[endpoint.share()], &backend);
        let served = dial(port.address());
        assert_eq!(read_exactly(&served, 6), b"served");
        let mut waiting = dial(port.address());
        if is_patient {
            (0..12).for_each(|_| expect_silence(&mut waiting));
            drop(served);
            assert_eq!(read_exactly(&waiting, 6), b"served");
        } else {
            expect_reset(&mut waiting);
            expect_closed(port.number(), "endpoint_limit", 1.0);
        }
    }
}

#[test]
fn full_wait_queue_redispatches_immediately() {
    for driver in DRIVERS {
        let endpoints = [Endpoint::echo(), Endpoint::echo()];
        let backend = BackendSettings {
            max_connections: Some(1),
            connect_timeout: Some(TIMEOUT),
            ..BackendSettings::default()
        };
        let shares = [endpoints[0].share(), endpoints[1].share()];
        let (bed, port) = start(driver, &shares, &backend);
        let mut held = [dial(port.address()), dial(port.address())];
        for client in &mut held {
            assert_eq!(try_echo(client), EchoOutcome::Served);
        }
        assert_eq!(try_echo(&mut dial(port.address())), EchoOutcome::Reset);
        drop(held);
        bed.wait_sessions(0);
        assert_eq!(try_echo(&mut dial(port.address())), EchoOutcome::Served);
    }
}
