//! Connection limits and rate limits.

use std::net::TcpStream;

use guideway_model::plan::{ClientPrefix, ClientSettings, GuardSettings, Refusal, UdpSettings};

use super::visitor::{Fate, at_once, dial_from, expect_closed, fate, listener, settings, source};
use crate::bed::datagrams::{Gate, Server, answers, client_on, listener as udp_listener, mirror};
use crate::bed::endpoint::Endpoint;
use crate::bed::recorder::kept;
use crate::bed::{Bed, DRIVERS, Port, config, eventually, plans};

/// Clients of a listener with a policy; `fourth` is the last byte of their address.
struct Scene {
    bed: Bed,
    port: Port,
    endpoint: Endpoint,
}

impl Scene {
    fn start(driver: guideway_dataplane::Driver, guard: &GuardSettings) -> Scene {
        kept();
        let (bed, port, endpoint) = (Bed::start(config(driver)), Port::reserve(), Endpoint::echo());
        bed.activate(plans::plan(
            1,
            &[listener(port.loopback_key(), &[endpoint.share()], guard)],
        ));
        bed.wait_bound();
        Scene { bed, port, endpoint }
    }

    fn dial(&self, fourth: u8) -> (TcpStream, Fate) {
        let mut client = dial_from(source(5, fourth), self.port.address());
        let fate = fate(&mut client);
        (client, fate)
    }

    /// Retries until served, because a closed session frees its slot asynchronously.
    fn served(&self, fourth: u8) -> TcpStream {
        eventually("a client is served", || match self.dial(fourth) {
            (client, Fate::Served) => Ok(client),
            (_, fate) => Err(format!("{fate:?}")),
        })
    }
}

#[test]
fn missing_endpoint_resets_despite_drop_policy() {
    let guard = GuardSettings {
        connections: Some(3),
        refusal: Refusal::Drop,
        ..GuardSettings::default()
    };
    for driver in DRIVERS {
        let (bed, port) = (Bed::start(config(driver)), Port::reserve());
        bed.activate(plans::plan(1, &[listener(port.loopback_key(), &[], &guard)]));
        bed.wait_bound();
        assert_eq!(fate(&mut dial_from(source(5, 1), port.address())), Fate::Reset);
    }
}

#[test]
fn listener_connection_limit_is_enforced() {
    let guard = GuardSettings {
        connections: Some(3),
        ..GuardSettings::default()
    };
    for driver in DRIVERS {
        let scene = Scene::start(driver, &guard);
        let mut served: Vec<_> = (1..4).map(|fourth| scene.dial(fourth)).collect();
        assert!(served.iter().all(|(_, fate)| *fate == Fate::Served));
        for fourth in 4..8 {
            assert_eq!(scene.dial(fourth).1, Fate::Reset);
        }
        for (client, _) in &mut served {
            assert_eq!(fate(client), Fate::Served);
        }
        expect_closed(scene.port.number(), "connection_limit", 4.0);
        served.pop();
        let _last = scene.served(9);
        assert_eq!(scene.dial(9).1, Fate::Reset);
    }
}

#[test]
fn connection_limit_is_per_client() {
    let guard = GuardSettings {
        connections_per_client: Some(2),
        client: ClientPrefix { v4: 31, v6: 64 },
        ..GuardSettings::default()
    };
    for driver in DRIVERS {
        let scene = Scene::start(driver, &guard);
        // 127.0.5.2 and 127.0.5.3 are one client.
        let mut held = vec![scene.dial(2), scene.dial(3)];
        assert_eq!(scene.dial(2).1, Fate::Reset);
        assert_eq!(scene.dial(3).1, Fate::Reset);
        held.extend([scene.dial(4), scene.dial(4)]);
        assert!(held.iter().all(|(_, fate)| *fate == Fate::Served));
        expect_closed(scene.port.number(), "connection_limit", 2.0);
        held.remove(0);
        held.push((scene.served(3), Fate::Served));
        // Apply an identical plan, then one with a higher limit.
        scene.bed.activate(plans::plan(
            2,
            &[listener(scene.port.loopback_key(), &[scene.endpoint.share()], &guard)],
        ));
        assert_eq!(scene.dial(2).1, Fate::Reset);
        let wider = GuardSettings {
            connections_per_client: Some(3),
            ..guard.clone()
        };
        scene.bed.activate(plans::plan(
            3,
            &[listener(scene.port.loopback_key(), &[scene.endpoint.share()], &wider)],
        ));
        held.push(scene.dial(2));
        assert_eq!(held.last().map(|(_, fate)| *fate), Some(Fate::Served));
        assert_eq!(scene.dial(2).1, Fate::Reset);
    }
}

#[test]
fn route_limit_spans_listeners() {
    let guard = GuardSettings {
        connections_per_route: Some(2),
        ..GuardSettings::default()
    };
    for driver in DRIVERS {
        kept();
        let endpoint = Endpoint::echo();
        let (bed, one, other) = (Bed::start(config(driver)), Port::reserve(), Port::reserve());
        // Pools of the same route.
        let listeners = [&one, &other].map(|port| listener(port.loopback_key(), &[endpoint.share()], &guard));
        bed.activate(plans::plan(1, &listeners));
        bed.wait_bound();
        let dial = |port: &Port| {
            let mut client = dial_from(source(5, 1), port.address());
            let fate = fate(&mut client);
            (client, fate)
        };
        let held = [dial(&one), dial(&other)];
        assert!(held.iter().all(|(_, fate)| *fate == Fate::Served));
        assert_eq!((dial(&one).1, dial(&other).1), (Fate::Reset, Fate::Reset));
        expect_closed(one.number(), "connection_limit", 1.0);
        expect_closed(other.number(), "connection_limit", 1.0);
    }
}

#[test]
fn client_and_listener_rates_are_enforced() {
    let guard = GuardSettings {
        rate: at_once(6),
        rate_per_client: at_once(4),
        ..GuardSettings::default()
    };
    for driver in DRIVERS {
        let scene = Scene::start(driver, &guard);
        let served = |fourth: u8| (0..10).filter(|_| scene.dial(fourth).1 == Fate::Served).count();
        // The first client's excess does not consume the second's budget.
        assert_eq!([served(1), served(2), served(3)], [4, 2, 0]);
        expect_closed(scene.port.number(), "rate_limited", 24.0);
        scene.bed.wait_sessions(0);
        assert_eq!(served(1), 0, "a rate is remembered without sessions");
    }
}

#[test]
fn new_flows_are_rate_limited() {
    let guard = GuardSettings {
        rate_per_client: at_once(3),
        // Connection limits do not apply to UDP flows.
        connections: Some(1),
        connections_per_client: Some(1),
        ..GuardSettings::default()
    };
    for driver in DRIVERS {
        let server = Server::reflecting();
        let gate = Gate::reserve();
        let bed = Bed::start(config(driver));
        let udp = UdpSettings::default();
        let listener = udp_listener(gate.key(), Some(&[server.share()]), &settings(guard.clone()), &udp);
        bed.activate(plans::plan(1, &[listener]));
        bed.wait_bound();
        let clients: Vec<_> = (0..5).map(|_| client_on(source(5, 1).into())).collect();
        for client in &clients[..3] {
            mirror(client, gate.address());
        }
        for client in &clients[3..] {
            assert!(!answers(client, gate.address()));
        }
        for client in &clients[..3] {
            mirror(client, gate.address());
        }
        mirror(&client_on(source(5, 2).into()), gate.address());
        assert_eq!(bed.plane.figures().flows, 4);
    }
}

#[test]
fn flow_counts_survive_prefix_change() {
    let limited = |v4| ClientSettings {
        max_flows_per_client: Some(1),
        ..settings(GuardSettings {
            client: ClientPrefix { v4, v6: 64 },
            ..GuardSettings::default()
        })
    };
    for driver in DRIVERS {
        let server = Server::reflecting();
        let gate = Gate::reserve();
        let bed = Bed::start(config(driver));
        let change = |generation, client: &ClientSettings, expected_replies| {
            let udp = UdpSettings {
                expected_replies,
                ..UdpSettings::default()
            };
            let listener = udp_listener(gate.key(), Some(&[server.share()]), client, &udp);
            bed.activate(plans::plan(generation, &[listener]));
        };
        change(1, &limited(31), None);
        bed.wait_bound();
        // 127.0.5.2 and 127.0.5.3 are one client.
        let [lower, upper] = [2, 3].map(|fourth| client_on(source(5, fourth).into()));
        mirror(&upper, gate.address());
        assert!(!answers(&lower, gate.address()));
        // The flow closes while the two addresses count as separate clients.
        change(2, &limited(32), Some(1));
        mirror(&upper, gate.address());
        bed.wait_sessions(0);
        change(3, &limited(31), None);
        mirror(&lower, gate.address());
        assert!(!answers(&upper, gate.address()));
    }
}
