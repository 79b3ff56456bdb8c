//! The pin scan during table changes.

use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use guideway_plan::node::SocketKey;
use guideway_plan::pin::PinKey;

use super::fixture::{Fixture, by_table, client_ip, key, name, needs};
use crate::bed::datagrams::{client_on, mirror};
use crate::bed::endpoint::Endpoint;
use crate::bed::plans::Phases;
use crate::bed::{DRIVERS, Port, TestBed, config, dial, eventually, read_exactly};

/// The clients that two active tables would send to different endpoints.
fn moving(fixture: &Fixture, clients: &[UdpSocket], one: &Phases<'_>, other: &Phases<'_>) -> BTreeSet<PinKey> {
    let (one, other) = (one.pool(), other.pool());
    let socket = fixture.udp_port.key();
    let differs = |client: &SocketAddr| by_table(&one, socket, *client) != by_table(&other, socket, *client);
    let clients = clients.iter().map(name).filter(differs);
    clients.map(|client| key(&one, socket, client)).collect()
}

/// Waits for the scan, which covers the active generation if none is prepared.
fn wait_for_scan(bed: &TestBed, generation: u64) {
    eventually("the pin scan", || {
        let walked = bed.plane.walked();
        if walked == Some(generation) {
            Ok(())
        } else {
            Err(format!("{walked:?}"))
        }
    });
}

#[test]
fn pins_track_table_differences() {
    for driver in DRIVERS {
        let fixture = Fixture::new(config(driver), 3);
        let (bed, old, new) = (&fixture.bed, fixture.first(2), fixture.first(3));
        let both = Phases {
            prepared: Some(&fixture.shares),
            ..old.clone()
        };
        fixture.begin(&old);
        wait_for_scan(bed, 1);
        let (mut clients, mut met) = fixture.open(200);
        assert_eq!((needs(bed), bed.times_pins_needed()), (BTreeSet::new(), 0));
        fixture.prepare(&both, 2);
        let expected = moving(&fixture, &clients, &old, &new);
        assert!((30..110).contains(&expected.len()));
        assert_eq!(needs(bed), expected);
        bed.wait_pins_needed(0);
        let mut told = Vec::new();
        while told.len() < expected.len() {
            told.extend(bed.plane.pin_changes(20));
        }
        assert!(
            told.iter()
                .all(|(key, endpoint)| expected.contains(key) && endpoint.is_some())
        );
        assert_eq!(bed.plane.pin_changes(20), []);
        // A flow that opens during the change is pinned immediately.
        let more = fixture.open(100);
        clients.extend(more.0);
        met.extend(more.1);
        let expected = moving(&fixture, &clients, &old, &new);
        assert_eq!(needs(bed), expected);
        bed.wait_pins_needed(1);
        // The new table is active: the same flows differ from it, and all stay where they are.
        fixture.activate(&new, 3);
        wait_for_scan(bed, 3);
        fixture.assert_stay(&clients, &met);
        assert_eq!(needs(bed), expected);
        // And with the old one back, none differs.
        fixture.activate(&old, 4);
        eventually("pins to be released", || {
            let left = needs(bed).len();
            if left == 0 { Ok(()) } else { Err(format!("{left} left")) }
        });
        let changes = bed.plane.pin_changes(1000);
        assert!(changes.iter().all(|(_, endpoint)| endpoint.is_none()) && !changes.is_empty());
    }
}

#[test]
fn closing_flow_releases_pin() {
    for driver in DRIVERS {
        let mut config = config(driver);
        config.udp_idle_timeout = Duration::from_secs(2);
        let fixture = Fixture::new(config, 2);
        let (bed, phases) = (&fixture.bed, growing(&fixture));
        fixture.prepare(&phases, 1);
        bed.wait_bound();
        let (_clients, _) = fixture.open(50);
        assert!(!needs(bed).is_empty());
        bed.wait_sessions(0);
        assert_eq!(needs(bed), BTreeSet::new());
        assert!(
            bed.plane
                .pin_changes(100)
                .iter()
                .all(|(_, endpoint)| endpoint.is_none())
        );
    }
}

/// From one server to two.
fn growing(fixture: &Fixture) -> Phases<'_> {
    Phases {
        prepared: Some(&fixture.shares),
        ..fixture.first(1)
    }
}

/// A client that dials two addresses of a node has two flows with one key.
#[test]
fn flows_with_one_key_share_pin() {
    for driver in DRIVERS {
        let fixture = Fixture::new(config(driver), 2);
        let (bed, phases) = (&fixture.bed, growing(&fixture));
        let mut second = fixture.udp_port.key();
        let other: SocketAddr = ([127, 0, 0, 3], fixture.udp_port.port()).into();
        second.address = guideway_plan::node::BindAddress::Exactly(other.ip());
        let with = |generation, sockets: &[SocketKey]| {
            let listeners: Vec<_> = sockets.iter().map(|socket| phases.listener(*socket)).collect();
            let mut plan = crate::bed::plans::plan(generation, &listeners);
            plan.prepared = Some(100);
            plan
        };
        bed.prepare(with(1, &[fixture.udp_port.key(), second]));
        bed.wait_bound();
        let (clients, _) = fixture.open(20);
        for client in &clients {
            mirror(client, other);
        }
        let needed = needs(bed);
        assert!(!needed.is_empty());
        assert_eq!(bed.plane.stats().flows, 40);
        bed.activate(with(2, &[fixture.udp_port.key()]));
        bed.wait_sessions(20);
        assert_eq!(needs(bed), needed);
        bed.activate(with(3, &[]));
        bed.wait_sessions(0);
        assert_eq!(needs(bed), BTreeSet::new());
    }
}

/// Each prepared generation is reported once, after all flows and entries are scanned.
#[test]
fn scan_completes_after_all_flows() {
    const CLIENTS: usize = 1500;
    for driver in DRIVERS {
        let fixture = Fixture::new(config(driver), 2);
        fixture.begin(&fixture.first(1));
        // Several slices of flows on each worker.
        let (clients, _) = fixture.open(CLIENTS);
        let expected = moving(&fixture, &clients, &fixture.first(1), &fixture.first(2));
        for generation in 2..8 {
            fixture.prepare(&growing(&fixture), generation);
            assert_eq!(needs(&fixture.bed), expected);
            assert_eq!(fixture.bed.scans(100), usize::try_from(generation).expect("few") - 1);
        }
    }
}

#[test]
fn client_ip_affinity_pins_entries_only() {
    for driver in DRIVERS {
        let endpoints = [Endpoint::named("1"), Endpoint::named("2")];
        let shares = endpoints.each_ref().map(Endpoint::share);
        let (bed, port) = (TestBed::start(config(driver)), Port::reserve());
        let socket = port.loopback_key();
        let local: SocketAddr = ([127, 0, 0, 1], 0).into();
        let affinity = client_ip(Duration::from_secs(60));
        let whole = Phases {
            active: &shares,
            affinity,
            ..Phases::default()
        };
        // The old table has the other of the two, so this client would move.
        let next = by_table(&whole.pool(), socket, local);
        let old: Vec<_> = endpoints.iter().filter(|endpoint| endpoint.address() != next).collect();
        let shares_before = [old[0].share()];
        let before = Phases {
            active: &shares_before,
            affinity,
            ..Phases::default()
        };
        bed.activate(before.plan(1, socket));
        bed.wait_bound();
        let streams: Vec<_> = (0..5).map(|_| dial(port.address())).collect();
        let words: BTreeSet<Vec<u8>> = streams.iter().map(|stream| read_exactly(stream, 1)).collect();
        assert_eq!((words.len(), needs(&bed).len()), (1, 0));
        let both = Phases {
            prepared: Some(&shares),
            ..before
        };
        bed.prepare(both.plan(2, socket));
        let pool = both.pool();
        let expected = (pool.pin_key(pool.flow_key(socket, local)), old[0].address());
        assert_eq!(bed.plane.pin_needs(), [expected]);
        // The entry and its pin outlive the sessions.
        drop(streams);
        bed.wait_sessions(0);
        bed.activate(whole.plan(3, socket));
        assert_eq!(BTreeSet::from([read_exactly(&dial(port.address()), 1)]), words);
        assert_eq!(bed.plane.pin_needs(), [expected]);
    }
}

#[test]
fn steady_state_needs_no_pins() {
    const FLOWS: u16 = 10_000;
    for driver in DRIVERS {
        let mut config = config(driver);
        config.max_sessions = Some(usize::from(FLOWS));
        let fixture = Fixture::new(config, 3);
        fixture.begin(&fixture.first(3));
        let mut open: Vec<UdpSocket> = Vec::new();
        for number in 0..FLOWS {
            if open.len() == 500 {
                open.clear();
            }
            // A port that is used again on the same address would be the same flow again.
            let [_, block] = (number / 500 + 1).to_be_bytes();
            let client = client_on([127, 0, block, 1].into());
            fixture.probe(&client);
            open.push(client);
            if number % 1000 == 0 {
                assert_eq!(fixture.bed.plane.pin_changes(10), []);
            }
        }
        let plane = &fixture.bed.plane;
        assert_eq!(plane.stats().flows, u64::from(FLOWS));
        assert_eq!((plane.pin_needs(), fixture.bed.times_pins_needed()), (Vec::new(), 0));
    }
}
