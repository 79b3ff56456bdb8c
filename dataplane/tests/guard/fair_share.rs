//! One listener does not take all of a node's sessions. The data plane is given loops here, which a node breaks before
//! they get so far unless they pass through something that it cannot see.

use std::io::{Read, Write};
use std::net::TcpStream;

use guideway_dataplane::{Config, Driver};
use guideway_plan::diagnosis::Cause;
use guideway_plan::plan::Listener;

use crate::bed::datagrams::{UdpPort, client};
use crate::bed::endpoint::Endpoint;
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
            let mut counts = bed.plane.symptoms().into_values();
            let is_refused = counts.any(|counts| counts.seen[Cause::SessionLimit.index()] > 0);
            is_refused.then_some(()).ok_or(bed.plane.figures().flows)
        });
        let mut stream = dial(other.address());
        stream.write_all(b"x").expect("write");
        assert_eq!(read_exactly(&stream, 1), b"x");
    }
}
