//! Accept limits: clients wait in the backlog instead of being refused.

use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;

use guideway_dataplane::Config;
use guideway_plan::plan::{AcceptLimit, BackendSettings, ClientSettings, TlsHandling};

use super::clients::{EchoOutcome, expect_silence, try_echo};
use crate::bed::endpoint::Endpoint;
use crate::bed::recorder::recorded;
use crate::bed::tls::{Authority, TlsTestBed, VERSIONS, client_hello, listener, route};
use crate::bed::{DRIVERS, Port, TIMEOUT, TestBed, config, dial, plans, read_exactly};

fn limited(connections: Option<u32>, connections_per_second: Option<u32>) -> ClientSettings {
    let name = "shared".to_owned();
    ClientSettings {
        accept_limits: vec![AcceptLimit {
            name,
            connections,
            connections_per_second,
        }],
        ..ClientSettings::default()
    }
}

fn serve(bed: &TestBed, generation: u64, ports: &[Port], endpoint: &Endpoint, client: &ClientSettings) {
    let listener = |port: &Port| {
        plans::listener_with(
            port.loopback_key(),
            Some(&[endpoint.share()]),
            client,
            &BackendSettings::default(),
        )
    };
    bed.activate(plans::plan(generation, &Vec::from_iter(ports.iter().map(listener))));
    bed.wait_bound();
}

fn waiting(port: &Port) -> TcpStream {
    let mut client = dial(port.address());
    client.write_all(b"x").expect("write");
    expect_silence(&mut client);
    client
}

#[test]
fn listeners_share_a_limit_across_plans() {
    for driver in DRIVERS {
        let (bed, ports, endpoint) = (
            TestBed::start(config(driver)),
            [Port::reserve(), Port::reserve()],
            Endpoint::echo(),
        );
        serve(&bed, 1, &ports, &endpoint, &limited(Some(2), None));
        let [mut first, mut second] = [0, 0].map(|port| dial(ports[port].address()));
        assert_eq!([try_echo(&mut first), try_echo(&mut second)], [EchoOutcome::Served; 2]);
        let third = waiting(&ports[1]);
        drop(first);
        assert_eq!(read_exactly(&third, 1), b"x");

        let fourth = waiting(&ports[0]);
        serve(&bed, 2, &ports, &endpoint, &limited(Some(3), None));
        assert_eq!(read_exactly(&fourth, 1), b"x");
        let fifth = waiting(&ports[1]);
        serve(&bed, 3, &ports, &endpoint, &ClientSettings::default());
        assert_eq!(read_exactly(&fifth, 1), b"x");
    }
}

#[test]
fn a_burst_is_served_in_turns() {
    recorded();
    for driver in DRIVERS {
        let (endpoint, connections) = Endpoint::handing_over();
        let (bed, ports) = (TestBed::start(config(driver)), [Port::reserve()]);
        serve(&bed, 1, &ports, &endpoint, &limited(Some(4), Some(40)));
        let clients = Vec::from_iter((0..60).map(|_| dial(ports[0].address())));
        clients
            .iter()
            .for_each(|client| client.shutdown(std::net::Shutdown::Write).expect("shutdown"));
        for _ in 0..clients.len() / 4 {
            let servers = [(); 4].map(|()| connections.next());
            bed.wait_sessions(4);
            servers
                .into_iter()
                .for_each(|mut server| server.write_all(b"!").expect("write"));
        }
        clients
            .iter()
            .for_each(|client| assert_eq!(read_exactly(client, 1), b"!"));
        let metric = "accept_pauses_total{cause=accept_limit}";
        assert!(recorded().values(metric).iter().any(|(_, pauses)| *pauses > 0.0));
    }
}

#[test]
fn a_tls_port_has_only_the_limits_of_all_its_listeners() {
    for (driver, is_common) in DRIVERS.into_iter().flat_map(|driver| [(driver, true), (driver, false)]) {
        let endpoint = Endpoint::echo();
        let listeners = [("a.test", true), ("b.test", is_common)].map(|(name, is_limited)| {
            let mut listener = listener(
                name,
                TlsHandling::Passthrough,
                &[route(name, &[endpoint.share()], None)],
            );
            if is_limited {
                listener.settings = Arc::new(limited(Some(1), None));
            }
            listener
        });
        let config = Config {
            handshake_timeout: TIMEOUT,
            ..config(driver)
        };
        let bed = TlsTestBed::start(config, &listeners);
        let [first, mut second] = ["a.test", "b.test"].map(|name| {
            let mut client = dial(bed.address());
            client
                .write_all(&client_hello(name, &Authority::new().client(&VERSIONS)))
                .expect("write");
            if name == "a.test" {
                read_exactly(&client, 1);
            }
            client
        });
        if is_common {
            expect_silence(&mut second);
            drop(first);
        }
        read_exactly(&second, 1);
    }
}
