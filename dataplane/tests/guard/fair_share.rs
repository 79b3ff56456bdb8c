//! One listener or namespace does not take all of a node's sessions, buffers or pipes. The data plane is given loops here,
//! which a node breaks before they get so far unless they pass through something that it cannot see.

use std::io::{Read, Write};
use std::net::TcpStream;

use guideway_dataplane::{Config, Driver};
use guideway_plan::diagnosis::Cause;
use guideway_plan::plan::{Listener, ListenerService, TlsHandling};

use crate::bed::datagrams::{UdpPort, client};
use crate::bed::endpoint::Endpoint;
use crate::bed::recorder::recorded;
use crate::bed::tls::{self, Authority, VERSIONS};
use crate::bed::{DRIVERS, End, Port, TestBed, config, dial, eventually, plans, read_exactly, read_to_end};

const SESSIONS: u16 = 85;

/// A data plane with `greedy` and another listener, whose port is returned.
fn start(driver: Driver, greedy: Listener, echo: &Endpoint) -> (TestBed, Port) {
    let bed = TestBed::start(Config {
        max_sessions: Some(SESSIONS.into()),
        ..config(driver)
    });
    let port = Port::reserve();
    let other = plans::listener(port.loopback_key(), Some(&[echo.share()]));
    bed.activate(plans::plan(1, &[greedy, other]));
    bed.wait_bound();
    (bed, port)
}

fn is_served(mut stream: &TcpStream) -> bool {
    stream.write_all(b"x").is_ok() && stream.read(&mut [0]).is_ok_and(|length| length == 1)
}

#[test]
fn flooded_listener_keeps_to_fair_share() {
    for driver in DRIVERS {
        let (echo, port) = (Endpoint::echo(), Port::reserve());
        let greedy = plans::listener(port.loopback_key(), Some(&[echo.share()]));
        let (bed, other) = start(driver, greedy, &echo);
        for _ in 0..2 {
            let held: Vec<TcpStream> = (0..SESSIONS)
                .map(|_| dial(port.address()))
                .take_while(is_served)
                .collect();
            // 16/17 of them; other threads may be looking for a connection at that moment, which takes a session each.
            assert!((78..=80).contains(&held.len()), "{}", held.len());
            assert!(is_served(&dial(other.address())));
            drop(held);
            bed.wait_sessions(0);
        }
    }
}

#[test]
fn tcp_loop_is_reset_and_frees_its_sessions() {
    for driver in DRIVERS {
        let (echo, port) = (Endpoint::echo(), Port::reserve());
        let looping = plans::listener(port.loopback_key(), Some(&[plans::endpoint(port.address())]));
        let (bed, _other) = start(driver, looping, &echo);
        assert_eq!(read_to_end(&dial(port.address())).1, End::Reset);
        bed.wait_sessions(0);
    }
}

#[test]
fn udp_loop_leaves_room_for_another_listener() {
    for driver in DRIVERS {
        let (echo, udp_port) = (Endpoint::echo(), UdpPort::reserve());
        let looping = plans::listener(udp_port.key(), Some(&[plans::endpoint(udp_port.address())]));
        let (bed, other) = start(driver, looping, &echo);
        // A flow that got this socket's port would send into the first flow, and the loop would stop growing.
        let first = client();
        first.send_to(b"around", udp_port.address()).expect("send");
        eventually("the loop to reach its limit", || {
            let mut counts = bed.plane.failure_counts().into_values();
            let is_refused = counts.any(|counts| counts.seen[Cause::SessionLimit.index()] > 0);
            is_refused.then_some(()).ok_or(bed.plane.stats().flows)
        });
        let mut stream = dial(other.address());
        stream.write_all(b"x").expect("write");
        assert_eq!(read_exactly(&stream, 1), b"x");
    }
}

fn in_namespace(namespace: &str, mut listener: Listener) -> Listener {
    if let ListenerService::Opaque(opaque) = &mut listener.service {
        opaque.name.namespace = namespace.into();
    }
    for route in listener.service.routes_mut() {
        route.namespace = namespace.into();
    }
    listener
}

#[test]
fn many_listeners_of_one_namespace_leave_sessions_for_another() {
    for driver in DRIVERS {
        let (echo, ports) = (Endpoint::echo(), [(); 8].map(|()| Port::reserve()));
        let mut listeners = (ports.each_ref()).map(|port| plans::listener(port.loopback_key(), Some(&[echo.share()])));
        listeners[0] = in_namespace("calm", listeners[0].clone());
        let bed = TestBed::start(Config {
            max_sessions: Some(SESSIONS.into()),
            threads: std::num::NonZeroUsize::MIN,
            ..config(driver)
        });
        bed.activate(plans::plan(1, &listeners));
        bed.wait_bound();
        let flood = |port: &Port| {
            let streams = (0..SESSIONS).map(|_| dial(port.address()));
            streams.take_while(is_served).collect::<Vec<_>>()
        };
        let held: Vec<TcpStream> = ports[1..].iter().flat_map(flood).collect();
        assert!(held.len() <= usize::from(SESSIONS) * 32 / 33, "{}", held.len());
        assert!(is_served(&dial(ports[0].address())));
    }
}

#[test]
fn stalled_namespace_does_not_get_the_long_hellos_of_another_refused() {
    const BUDGET: usize = 128 << 10;
    let mut client = rustls::ClientConfig::clone(&Authority::new().client(&VERSIONS));
    client.alpn_protocols = (0..30).map(|number| vec![b'a' + number % 26; 200]).collect();
    let hello = tls::client_hello("a.test", &std::sync::Arc::new(client));
    let (start, rest) = hello.split_at(hello.len() - 1);
    for driver in DRIVERS {
        let (echo, ports) = (Endpoint::echo(), [(); 2].map(|()| Port::reserve()));
        let listeners = [("greedy", &ports[0]), ("calm", &ports[1])].map(|(namespace, port)| {
            let route = tls::route("a.test", &[echo.share()], None);
            let mut listener = tls::listener("", TlsHandling::Passthrough, &[route]);
            listener.name.namespace = namespace.into();
            in_namespace(namespace, tls::port(port.loopback_key(), &[listener]))
        });
        // One worker, so that a connection is read before a later one is answered.
        let bed = TestBed::start(Config {
            max_buffer_bytes: BUDGET,
            threads: std::num::NonZeroUsize::MIN,
            ..config(driver)
        });
        bed.activate(plans::plan(1, &listeners));
        bed.wait_bound();
        let send = |port: &Port, bytes: &[u8]| {
            let mut stream = dial(port.address());
            stream.write_all(bytes).expect("write");
            stream
        };
        let _held: Vec<TcpStream> = (0..BUDGET / 3000).map(|_| send(&ports[0], &hello[..4000])).collect();
        assert_eq!(read_to_end(&send(&ports[0], start)).0, b"", "it is refused");
        let mut calm = send(&ports[1], start);
        assert_eq!(read_exactly(&send(&ports[1], &hello), hello.len()), hello);
        calm.write_all(rest).expect("write");
        assert_eq!(read_exactly(&calm, hello.len()), hello);
    }
}

#[test]
fn stalled_namespace_leaves_a_pipe_for_another() {
    let flood = Endpoint::serve(|mut stream| {
        let chunk = vec![7; 1 << 20];
        while stream.write_all(&chunk).is_ok() {}
    });
    recorded();
    for (number, driver) in DRIVERS.into_iter().enumerate() {
        let tenants = ["first", "second"].map(|name| (format!("pipes-{name}-{number}"), Port::reserve()));
        let listeners = tenants.each_ref().map(|(namespace, port)| {
            in_namespace(namespace, plans::listener(port.loopback_key(), Some(&[flood.share()])))
        });
        let bed = TestBed::start(Config {
            max_pipes: 6,
            threads: std::num::NonZeroUsize::MIN,
            ..config(driver)
        });
        bed.activate(plans::plan(1, &listeners));
        bed.wait_bound();
        let mut stalled = Vec::new();
        // Only a namespace that holds a pipe is counted as exceeding its share.
        for (namespace, port) in &tenants {
            eventually("the namespace has its share of the pipes", || {
                let client = dial(port.address());
                read_exactly(&client, 8 << 20);
                stalled.push(client);
                let metrics = recorded().values("");
                let is_wanted = |name: &String| name.contains("resource=pipes") && name.contains(namespace);
                let found = metrics.keys().any(is_wanted);
                found.then_some(()).ok_or_else(|| format!("{} sessions", stalled.len()))
            });
        }
    }
}
