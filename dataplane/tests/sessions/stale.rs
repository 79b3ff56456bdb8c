//! Flow entries whose clients have been at another node.

use std::net::UdpSocket;
use std::sync::Arc;
use std::time::Duration;

use guideway_dataplane::core::stale::QUIET;
use guideway_dataplane::{Config, Driver};
use guideway_plan::pin::Pins;
use guideway_plan::plan::{Affinity, EndpointPhase};
use guideway_plan::{Incarnation, NodeId};

use super::fixture::{Fixture, client_ip};
use crate::bed::datagrams::Reflection;
use crate::bed::plans::Phases;
use crate::bed::{DRIVERS, config, eventually};

/// Two flows to server 0, the only one in the table, beside which server 1 is ready. Pins that a test sets are another
/// node's.
fn two_flows(driver: Driver, affinity: Affinity) -> (Fixture, Vec<UdpSocket>, Vec<Reflection>) {
    let config = Config {
        identity: (NodeId(1), Incarnation(1)),
        ..config(driver)
    };
    let fixture = Fixture::new(config, 2);
    fixture.begin(&Phases {
        standings: &[(fixture.server(1), EndpointPhase::Ready)],
        affinity,
        ..fixture.first(1)
    });
    let (clients, met) = fixture.open(2);
    (fixture, clients, met)
}

fn wait_until_quiet(fixture: &Fixture) {
    eventually("the flows to be quiet", || {
        let rows = fixture.bed.plane.sessions(|row| row.idle < QUIET).found;
        rows.is_empty().then_some(()).ok_or(rows.len())
    });
}

/// Server 0 is past its drain's deadline.
fn close(fixture: &Fixture, affinity: Affinity) {
    let phases = Phases {
        active: &fixture.shares[1..],
        standings: &[(fixture.server(0), EndpointPhase::Closing)],
        affinity,
        ..Phases::default()
    };
    fixture.activate(&phases, 2);
}

#[test]
fn returning_flow_follows_newer_pin() {
    for driver in DRIVERS {
        let (fixture, clients, met) = two_flows(driver, Affinity::default());
        let pool = fixture.first(1).pool();
        let pins = [(fixture.key(&pool, &clients[0]), fixture.server(1))];
        fixture.bed.plane.set_pins(Arc::new(Pins::from_iter(pins)));
        wait_until_quiet(&fixture);
        assert_eq!(fixture.probe(&clients[0]).endpoint, fixture.server(1));
        assert_eq!(fixture.probe(&clients[1]), met[1]);
    }
}

#[test]
fn drain_deadline_retires_only_migrated_flows() {
    for driver in DRIVERS {
        let (fixture, clients, met) = two_flows(driver, Affinity::default());
        let pool = fixture.first(1).pool();
        let pin = |client| (fixture.key(&pool, client), fixture.server(0));
        // The second client has been here since the other node pinned it.
        fixture
            .bed
            .plane
            .set_pins(Arc::new(Pins::from_iter([pin(&clients[1])])));
        assert_eq!(fixture.probe(&clients[1]), met[1]);
        let pins = [pin(&clients[1]), pin(&clients[0])];
        fixture.bed.plane.set_pins(Arc::new(Pins::from_iter(pins)));
        wait_until_quiet(&fixture);
        close(&fixture, Affinity::default());
        assert_eq!(fixture.probe(&clients[0]).endpoint, fixture.server(1));
        assert_eq!(fixture.probe(&clients[1]), met[1]);
    }
}

#[test]
fn drain_deadline_retires_quiet_affinity_flows() {
    for driver in DRIVERS {
        let affinity = client_ip(Duration::from_secs(3600));
        let (fixture, clients, _) = two_flows(driver, affinity);
        wait_until_quiet(&fixture);
        close(&fixture, affinity);
        assert_eq!(fixture.probe(&clients[0]).endpoint, fixture.server(1));
    }
}
