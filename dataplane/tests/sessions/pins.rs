//! Selection with pins, and with draining or removed endpoints.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use guideway_dataplane::CloseReason;
use guideway_plan::pin::{PinKey, Pins};
use guideway_plan::plan::EndpointPhase;

use super::fixture::{Fixture, by_table, client_ip, key};
use crate::bed::datagrams::client;
use crate::bed::endpoint::Endpoint;
use crate::bed::plans::Phases;
use crate::bed::{DRIVERS, Port, TestBed, config, dial, eventually, read_exactly};

fn pin(bed: &TestBed, pins: impl IntoIterator<Item = (PinKey, SocketAddr)>) {
    bed.plane.set_pins(Arc::new(Pins::from_iter(pins)));
}

#[test]
fn pins_affect_only_new_flows() {
    for driver in DRIVERS {
        let fixture = Fixture::new(config(driver), 2);
        let phases = fixture.first(2);
        fixture.begin(&phases);
        let (known, met) = fixture.open(20);
        let unknown: Vec<_> = (0..20).map(|_| client()).collect();
        let pool = phases.pool();
        let pinned = |client| {
            (
                fixture.key(&pool, client),
                fixture.other(fixture.by_table(&pool, client)),
            )
        };
        pin(&fixture.bed, known.iter().chain(&unknown).map(pinned));
        for client in &unknown {
            assert_eq!(fixture.probe(client).endpoint, pinned(client).1);
        }
        fixture.assert_stay(&known, &met);
        // This node has become a holder of the pins that it has followed.
        let mut needs = fixture.bed.plane.pin_needs();
        needs.sort();
        let mut expected: Vec<_> = unknown.iter().map(pinned).collect();
        expected.sort();
        assert_eq!(needs, expected);
    }
}

#[test]
fn draining_endpoint_accepts_only_pinned_flows() {
    for driver in DRIVERS {
        let fixture = Fixture::new(config(driver), 2);
        let (stays, drains) = (fixture.server(0), fixture.server(1));
        fixture.begin(&fixture.first(2));
        let (old, met) = fixture.open(30);
        assert!(met.iter().any(|flow| flow.endpoint == drains));
        let standings = [(drains, EndpointPhase::Draining)];
        let draining = Phases {
            prepared: Some(&fixture.shares[..1]),
            standings: &standings,
            ..fixture.first(2)
        };
        fixture.prepare(&draining, 2);
        let pinned = client();
        pin(&fixture.bed, [(fixture.key(&draining.pool(), &pinned), drains)]);
        assert_eq!(fixture.probe(&pinned).endpoint, drains);
        let (_others, elsewhere) = fixture.open(30);
        assert!(elsewhere.iter().all(|flow| flow.endpoint == stays));
        let after = Phases {
            standings: &standings,
            ..fixture.first(1)
        };
        fixture.activate(&after, 3);
        fixture.assert_stay(&old, &met);
        assert_eq!(fixture.probe(&pinned).endpoint, drains);
    }
}

#[test]
fn closing_endpoint_keeps_flows_and_ignores_pins() {
    for driver in DRIVERS {
        let fixture = Fixture::new(config(driver), 2);
        let (stays, closes) = (fixture.server(0), fixture.server(1));
        fixture.begin(&fixture.first(2));
        let (clients, met) = fixture.open(30);
        let closing = Phases {
            standings: &[(closes, EndpointPhase::Closing)],
            ..fixture.first(2)
        };
        fixture.activate(&closing, 2);
        let pool = closing.pool();
        let pins = clients.iter().map(|client| (fixture.key(&pool, client), closes));
        pin(&fixture.bed, pins);
        fixture.assert_stay(&clients, &met);
        let left = fixture.bed.plane.sessions(|row| row.endpoint == Some(closes)).found;
        let left: Vec<_> = left.iter().map(|row| row.id).collect();
        assert!(!left.is_empty());
        let closed = fixture.bed.plane.close_sessions(&left, CloseReason::Drained);
        assert_eq!(closed.found, left.len());
        for client in &clients {
            assert_eq!(fixture.probe(client).endpoint, stays);
        }
    }
}

#[test]
fn leaving_endpoint_loses_its_flows() {
    for driver in DRIVERS {
        let fixture = Fixture::new(config(driver), 2);
        let (stays, leaves) = (fixture.server(0), fixture.server(1));
        fixture.begin(&fixture.first(2));
        let (old, met) = fixture.open(30);
        let leaving = Phases {
            prepared: Some(&fixture.shares[..1]),
            standings: &[(leaves, EndpointPhase::Leaving)],
            ..fixture.first(2)
        };
        fixture.activate(&leaving, 2);
        let pinned = client();
        pin(&fixture.bed, [(fixture.key(&leaving.pool(), &pinned), leaves)]);
        assert_eq!(fixture.probe(&pinned).endpoint, stays);
        let (_others, elsewhere) = fixture.open(30);
        assert!(elsewhere.iter().all(|flow| flow.endpoint == stays));
        for (client, met) in old.iter().zip(met) {
            let now = fixture.probe(client);
            assert_eq!(now.endpoint, stays);
            assert_eq!(now == met, met.endpoint == stays);
        }
        // The pins stay while a table has the endpoint, since it may return.
        assert!(!fixture.bed.plane.pin_needs().is_empty());
        pin(&fixture.bed, []);
        fixture.activate(&fixture.first(1), 3);
        eventually("no flow needs a pin", || match fixture.bed.plane.pin_needs().len() {
            0 => Ok(()),
            needed => Err(needed),
        });
    }
}

#[test]
fn unknown_flows_follow_lost_nodes_table() {
    for driver in DRIVERS {
        let fixture = Fixture::new(config(driver), 3);
        let phases = Phases {
            past: Some(&fixture.shares[..2]),
            ..fixture.first(3)
        };
        fixture.begin(&phases);
        let (now, lost) = (phases.pool(), fixture.first(2).pool());
        let (clients, met) = fixture.open(60);
        let mut moved = 0;
        for (client, met) in clients.iter().zip(met) {
            let expected = fixture.by_table(&lost, client);
            assert_eq!(met.endpoint, expected);
            moved += usize::from(fixture.by_table(&now, client) != expected);
        }
        assert!(moved > 0);
        assert_eq!(fixture.bed.plane.pin_needs().len(), moved);
    }
}

/// Two endpoints, named 1 and 2.
struct NamedEndpoints([Endpoint; 2]);

impl NamedEndpoints {
    fn new() -> NamedEndpoints {
        NamedEndpoints([Endpoint::named("1"), Endpoint::named("2")])
    }

    fn word(&self, address: SocketAddr) -> &[u8] {
        if self.0[0].address() == address { b"1" } else { b"2" }
    }

    fn other(&self, address: SocketAddr) -> SocketAddr {
        let mut all = self.0.iter().map(Endpoint::address);
        all.find(|other| *other != address).expect("another")
    }
}

/// A proxied connection cannot move to another node, so it needs no pin.
#[test]
fn tcp_under_five_tuple_affinity_follows_no_pin() {
    for driver in DRIVERS {
        let words = NamedEndpoints::new();
        let shares = words.0.each_ref().map(Endpoint::share);
        let (bed, port) = (TestBed::start(config(driver)), Port::reserve());
        let socket = port.loopback_key();
        let phases = Phases {
            active: &shares,
            ..Phases::default()
        };
        bed.activate(phases.plan(1, socket));
        bed.wait_bound();
        let pool = phases.pool();
        let clients = (1..=u16::MAX).map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let wrong = clients.map(|client| (key(&pool, socket, client), words.other(by_table(&pool, socket, client))));
        pin(&bed, wrong);
        for stream in (0..20).map(|_| dial(port.address())) {
            let chosen = by_table(&pool, socket, stream.local_addr().expect("address"));
            assert_eq!(read_exactly(&stream, 1), words.word(chosen));
        }
    }
}

#[test]
fn new_client_follows_pin_unless_drained() {
    for driver in DRIVERS {
        for standing in [EndpointPhase::Ready, EndpointPhase::Draining, EndpointPhase::Leaving] {
            let words = NamedEndpoints::new();
            let shares = words.0.each_ref().map(Endpoint::share);
            let (bed, port) = (TestBed::start(config(driver)), Port::reserve());
            let socket = port.loopback_key();
            let ready = Phases {
                active: &shares,
                affinity: client_ip(Duration::from_secs(60)),
                ..Phases::default()
            };
            let client: SocketAddr = ([127, 0, 0, 1], 0).into();
            let chosen = by_table(&ready.pool(), socket, client);
            let pinned = words.other(chosen);
            let standings = [(pinned, standing)];
            let phases = Phases {
                standings: &standings,
                ..ready
            };
            bed.activate(phases.plan(1, socket));
            bed.wait_bound();
            pin(&bed, [(key(&phases.pool(), socket, client), pinned)]);
            let expected = if standing == EndpointPhase::Ready {
                pinned
            } else {
                chosen
            };
            for _ in 0..10 {
                assert_eq!(read_exactly(&dial(port.address()), 1), words.word(expected));
            }
        }
    }
}
