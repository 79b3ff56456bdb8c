//! Flow entries whose clients have been at another node.

use std::net::UdpSocket;
use std::sync::Arc;
use std::time::Duration;

use guideway_dataplane::core::stale::QUIET;
use guideway_dataplane::{Config, Driver};
use guideway_model::pin::Pins;
use guideway_model::plan::{Affinity, Standing};
use guideway_model::{Incarnation, NodeId};

use super::scene::{Scene, client_ip};
use crate::bed::datagrams::Mirror;
use crate::bed::plans::Phases;
use crate::bed::{DRIVERS, config, eventually};

/// Two flows to server 0, the only one in the table, beside which server 1 is ready. Pins that a test sets are another
/// node's.
fn two_flows(driver: Driver, affinity: Affinity) -> (Scene, Vec<UdpSocket>, Vec<Mirror>) {
    let config = Config {
        identity: (NodeId(1), Incarnation(1)),
        ..config(driver)
    };
    let scene = Scene::new(config, 2);
    scene.begin(&Phases {
        standings: &[(scene.server(1), Standing::Ready)],
        affinity,
        ..scene.first(1)
    });
    let (clients, met) = scene.open(2);
    (scene, clients, met)
}

fn wait_until_quiet(scene: &Scene) {
    eventually("the flows to be quiet", || {
        let rows = scene.bed.plane.sessions(|row| row.idle < QUIET).found;
        rows.is_empty().then_some(()).ok_or(rows.len())
    });
}

/// Server 0 is past its drain's deadline.
fn close(scene: &Scene, affinity: Affinity) {
    let phases = Phases {
        active: &scene.shares[1..],
        standings: &[(scene.server(0), Standing::Closing)],
        affinity,
        ..Phases::default()
    };
    scene.activate(&phases, 2);
}

#[test]
fn returning_flow_follows_newer_pin() {
    for driver in DRIVERS {
        let (scene, clients, met) = two_flows(driver, Affinity::default());
        let pool = scene.first(1).pool();
        let pins = [(scene.key(&pool, &clients[0]), scene.server(1))];
        scene.bed.plane.set_pins(Arc::new(Pins::from_iter(pins)));
        wait_until_quiet(&scene);
        assert_eq!(scene.meet(&clients[0]).endpoint, scene.server(1));
        assert_eq!(scene.meet(&clients[1]), met[1]);
    }
}

#[test]
fn drain_deadline_retires_only_migrated_flows() {
    for driver in DRIVERS {
        let (scene, clients, met) = two_flows(driver, Affinity::default());
        let pool = scene.first(1).pool();
        let pin = |client| (scene.key(&pool, client), scene.server(0));
        // The second client has been here since the other node pinned it.
        scene.bed.plane.set_pins(Arc::new(Pins::from_iter([pin(&clients[1])])));
        assert_eq!(scene.meet(&clients[1]), met[1]);
        let pins = [pin(&clients[1]), pin(&clients[0])];
        scene.bed.plane.set_pins(Arc::new(Pins::from_iter(pins)));
        wait_until_quiet(&scene);
        close(&scene, Affinity::default());
        assert_eq!(scene.meet(&clients[0]).endpoint, scene.server(1));
        assert_eq!(scene.meet(&clients[1]), met[1]);
    }
}

#[test]
fn drain_deadline_retires_quiet_affinity_flows() {
    for driver in DRIVERS {
        let affinity = client_ip(Duration::from_secs(3600));
        let (scene, clients, _) = two_flows(driver, affinity);
        wait_until_quiet(&scene);
        close(&scene, affinity);
        assert_eq!(scene.meet(&clients[0]).endpoint, scene.server(1));
    }
}
