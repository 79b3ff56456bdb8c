//! Connection limits and rate limits.

use std::net::TcpStream;

use guideway_plan::plan::{ClientPrefix, ClientSettings, GuardSettings, Refusal, UdpSettings};

use super::clients::{EchoOutcome, at_once, dial_from, expect_closed, listener, settings, source, try_echo};
use crate::bed::datagrams::{Server, UdpPort, answers, client_on, listener as udp_listener, mirror, send_dropped};
use crate::bed::endpoint::Endpoint;
use crate::bed::recorder::recorded;
use crate::bed::{DRIVERS, Port, TestBed, config, eventually, plans};

/// Clients of a listener with a policy; `fourth` is the last byte of their address.
struct Fixture {
    bed: TestBed,
    port: Port,
    endpoint: Endpoint,
}

impl Fixture {
    fn start(driver: guideway_dataplane::Driver, guard: &GuardSettings) -> Fixture {
        recorded();
        let (bed, port, endpoint) = (TestBed::start(config(driver)), Port::reserve(), Endpoint::echo());
        bed.activate(plans::plan(
            1,
            &[listener(port.loopback_key(), &[endpoint.share()], guard)],
        ));
        bed.wait_bound();
        Fixture { bed, port, endpoint }
    }

    fn dial(&self, fourth: u8) -> (TcpStream, EchoOutcome) {
        let mut client = dial_from(source(5, fourth), self.port.address());
        let try_echo = try_echo(&mut client);
        (client, try_echo)
    }

    /// Retries until served, because a closed session frees its slot asynchronously.
    fn served(&self, fourth: u8) -> TcpStream {
        eventually("a client is served", || match self.dial(fourth) {
            (client, EchoOutcome::Served) => Ok(client),
            (_, try_echo) => Err(format!("{try_echo:?}")),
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
        let (bed, port) = (TestBed::start(config(driver)), Port::reserve());
        bed.activate(plans::plan(1, &[listener(port.loopback_key(), &[], &guard)]));
        bed.wait_bound();
        assert_eq!(
            try_echo(&mut dial_from(source(5, 1), port.address())),
            EchoOutcome::Reset
        );
    }
}

#[test]
fn listener_connection_limit_is_enforced() {
    let guard = GuardSettings {
        connections: Some(3),
        ..GuardSettings::default()
    };
    for driver in DRIVERS {
        let fixture = Fixture::start(driver, &guard);
        let mut served: Vec<_> = (1..4).map(|fourth| fixture.dial(fourth)).collect();
        assert!(served.iter().all(|(_, try_echo)| *try_echo == EchoOutcome::Served));
        for fourth in 4..8 {
            assert_eq!(fixture.dial(fourth).1, EchoOutcome::Reset);
        }
        for (client, _) in &mut served {
            assert_eq!(try_echo(client), EchoOutcome::Served);
        }
        expect_closed(fixture.port.number(), "connection_limit", 4.0);
        served.pop();
        let _last = fixture.served(9);
        assert_eq!(fixture.dial(9).1, EchoOutcome::Reset);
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
        let fixture = Fixture::start(driver, &guard);
        // 127.0.5.2 and 127.0.5.3 are one client.
        let mut held = vec![fixture.dial(2), fixture.dial(3)];
        assert_eq!(fixture.dial(2).1, EchoOutcome::Reset);
        assert_eq!(fixture.dial(3).1, EchoOutcome::Reset);
        held.extend([fixture.dial(4), fixture.dial(4)]);
        assert!(held.iter().all(|(_, try_echo)| *try_echo == EchoOutcome::Served));
        expect_closed(fixture.port.number(), "connection_limit", 2.0);
        held.remove(0);
        held.push((fixture.served(3), EchoOutcome::Served));
        // Apply an identical plan, then one with a higher limit.
        fixture.bed.activate(plans::plan(
            2,
            &[listener(
                fixture.port.loopback_key(),
                &[fixture.endpoint.share()],
                &guard,
            )],
        ));
        assert_eq!(fixture.dial(2).1, EchoOutcome::Reset);
        let wider = GuardSettings {
            connections_per_client: Some(3),
            ..guard.clone()
        };
        fixture.bed.activate(plans::plan(
            3,
            &[listener(
                fixture.port.loopback_key(),
                &[fixture.endpoint.share()],
                &wider,
            )],
        ));
        held.push(fixture.dial(2));
        assert_eq!(held.last().map(|(_, try_echo)| *try_echo), Some(EchoOutcome::Served));
        assert_eq!(fixture.dial(2).1, EchoOutcome::Reset);
    }
}

#[test]
fn route_limit_spans_listeners() {
    let guard = GuardSettings {
        connections_per_route: Some(2),
        ..GuardSettings::default()
    };
    for driver in DRIVERS {
        recorded();
        let endpoint = Endpoint::echo();
        let (bed, one, other) = (TestBed::start(config(driver)), Port::reserve(), Port::reserve());
        // Pools of the same route.
        let listeners = [&one, &other].map(|port| listener(port.loopback_key(), &[endpoint.share()], &guard));
        bed.activate(plans::plan(1, &listeners));
        bed.wait_bound();
        let dial = |port: &Port| {
            let mut client = dial_from(source(5, 1), port.address());
            let try_echo = try_echo(&mut client);
            (client, try_echo)
        };
        let held = [dial(&one), dial(&other)];
        assert!(held.iter().all(|(_, try_echo)| *try_echo == EchoOutcome::Served));
        assert_eq!((dial(&one).1, dial(&other).1), (EchoOutcome::Reset, EchoOutcome::Reset));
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
        let fixture = Fixture::start(driver, &guard);
        let served = |fourth: u8| {
            (0..10)
                .filter(|_| fixture.dial(fourth).1 == EchoOutcome::Served)
                .count()
        };
        // The first client's excess does not consume the second's budget.
        assert_eq!([served(1), served(2), served(3)], [4, 2, 0]);
        expect_closed(fixture.port.number(), "rate_limited", 24.0);
        fixture.bed.wait_sessions(0);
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
        let udp_port = UdpPort::reserve();
        let bed = TestBed::start(config(driver));
        let udp = UdpSettings::default();
        let listener = udp_listener(udp_port.key(), Some(&[server.share()]), &settings(guard.clone()), &udp);
        bed.activate(plans::plan(1, &[listener]));
        bed.wait_bound();
        let clients: Vec<_> = (0..5).map(|_| client_on(source(5, 1).into())).collect();
        for client in &clients[..3] {
            mirror(client, udp_port.address());
        }
        for client in &clients[3..] {
            assert!(!answers(client, udp_port.address()));
        }
        for client in &clients[..3] {
            mirror(client, udp_port.address());
        }
        mirror(&client_on(source(5, 2).into()), udp_port.address());
        assert_eq!(bed.plane.stats().flows, 4);
    }
}

#[test]
fn flow_counts_survive_prefix_change() {
    recorded();
    let limited = |v4| ClientSettings {
        max_flows_per_client: Some(1),
        ..settings(GuardSettings {
            client: ClientPrefix { v4, v6: 64 },
            ..GuardSettings::default()
        })
    };
    for driver in DRIVERS {
        let server = Server::reflecting();
        let udp_port = UdpPort::reserve();
        let bed = TestBed::start(config(driver));
        let change = |generation, client: &ClientSettings, expected_replies| {
            let udp = UdpSettings {
                expected_replies,
                ..UdpSettings::default()
            };
            let listener = udp_listener(udp_port.key(), Some(&[server.share()]), client, &udp);
            bed.activate(plans::plan(generation, &[listener]));
        };
        change(1, &limited(31), None);
        bed.wait_bound();
        // 127.0.5.2 and 127.0.5.3 are one client.
        let [lower, upper] = [2, 3].map(|fourth| client_on(source(5, fourth).into()));
        mirror(&upper, udp_port.address());
        send_dropped(&lower, &udp_port);
        // The flow closes while the two addresses count as separate clients.
        change(2, &limited(32), Some(1));
        mirror(&upper, udp_port.address());
        bed.wait_sessions(0);
        change(3, &limited(31), None);
        mirror(&lower, udp_port.address());
        assert!(!answers(&upper, udp_port.address()));
    }
}
