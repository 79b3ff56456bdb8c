//! UDP rate and amplification limits.

use std::net::UdpSocket;
use std::time::Duration;

use guideway_dataplane::Driver;
use guideway_plan::plan::{Amplification, DatagramBounds, GuardSettings, Rate, UdpSettings};
use guideway_plan::values::AmplificationGuard;

use super::clients::{expect_closed, filter, settings, source};
use crate::bed::datagrams::{Server, UdpPort, client, client_on, listener, mirror};
use crate::bed::recorder::recorded;
use crate::bed::{DRIVERS, TestBed, config, eventually, plans};

fn start(driver: Driver, server: &Server, udp_port: &UdpPort, datagrams: DatagramBounds) -> TestBed {
    recorded();
    let guard = GuardSettings {
        datagrams,
        ..GuardSettings::default()
    };
    let bed = TestBed::start(config(driver));
    let udp = UdpSettings::default();
    let listener = listener(udp_port.key(), Some(&[server.share()]), &settings(guard), &udp);
    bed.activate(plans::plan(1, &[listener]));
    bed.wait_bound();
    bed
}

fn hourly(amount: u64) -> Option<Rate> {
    Some(Rate {
        amount,
        period: Duration::from_secs(3600),
        burst: amount,
    })
}

/// Datagrams of a listener that were dropped for a reason.
fn dropped(udp_port: &UdpPort, reason: &str) -> f64 {
    let values = recorded().values(&format!("listener=port-{},", udp_port.port()));
    let is = |name: &str| name.starts_with("datagrams_dropped_total") && name.ends_with(&format!("reason={reason}}}"));
    values
        .iter()
        .find(|(name, _)| is(name))
        .map_or(0.0, |(_, value)| *value)
}

fn expect_dropped(udp_port: &UdpPort, reason: &str, count: f64) {
    eventually("the drops to be counted", || match dropped(udp_port, reason) {
        found if found == count => Ok(()),
        found => Err(found.to_string()),
    });
}

#[test]
fn packet_rate_spans_client_flows() {
    let bounds = DatagramBounds {
        packets: hourly(10),
        ..DatagramBounds::default()
    };
    for driver in DRIVERS {
        let (server, received) = Server::silent();
        let udp_port = UdpPort::reserve();
        let bed = start(driver, &server, &udp_port, bounds);
        let flows: Vec<UdpSocket> = (0..4).map(|_| client_on(source(4, 1).into())).collect();
        for _ in 0..5 {
            for flow in &flows {
                flow.send_to(b"datagram", udp_port.address()).expect("send");
            }
        }
        expect_dropped(&udp_port, "rate_limited", 10.0);
        client_on(source(4, 2).into())
            .send_to(b"other", udp_port.address())
            .expect("send");
        let wait = Duration::from_secs(30);
        let mut seen = Vec::new();
        while seen.last().is_none_or(|last| last != b"other") {
            seen.push(received.recv_timeout(wait).expect("what another client sends arrives"));
        }
        assert_eq!(seen.len(), 11);
        drop(bed);
    }
}

#[test]
fn byte_rate_outlives_closed_flows() {
    let bounds = DatagramBounds {
        bytes: hourly(70_000),
        ..DatagramBounds::default()
    };
    for driver in DRIVERS {
        let server = Server::reflecting();
        let udp_port = UdpPort::reserve();
        let guard = GuardSettings {
            datagrams: bounds,
            ..GuardSettings::default()
        };
        recorded();
        let bed = TestBed::start(config(driver));
        // Each answer ends its flow.
        let udp = UdpSettings {
            expected_replies: Some(1),
            ..UdpSettings::default()
        };
        let listener = listener(udp_port.key(), Some(&[server.share()]), &settings(guard), &udp);
        bed.activate(plans::plan(1, &[listener]));
        bed.wait_bound();
        let client = client_on(source(4, 3).into());
        let mut answered = 0;
        for _ in 0..7 {
            client.send_to(&[7; 10_000], udp_port.address()).expect("send");
            client.recv_from(&mut [0; 100]).expect("an answer");
            answered += 1;
            bed.wait_sessions(0);
        }
        assert_eq!(answered, 7);
        // Larger than the bucket can refill during the test, even on a slow machine.
        client.send_to(&[7; 10_000], udp_port.address()).expect("send");
        expect_dropped(&udp_port, "rate_limited", 1.0);
        assert_eq!(bed.plane.stats().flows, 0);
        mirror(&client_on(source(4, 4).into()), udp_port.address());
    }
}

/// Request and reply sizes of known amplification attacks. Each request is repeated from one port, as a spoofer would
/// do.
const SHAPES: [(&str, usize, usize, usize); 3] = [
    ("DNS, ANY with signatures", 64, 1, 4096),
    ("NTP, monlist", 234, 100, 482),
    ("memcached, stats", 15, 50, 1400),
];

#[test]
fn replies_are_limited_by_amplification_ratio() {
    const RATIO: usize = 3;
    let by_default = AmplificationGuard::default().bound();
    for driver in DRIVERS {
        for (shape, request, count, size) in SHAPES {
            let server = Server::serve(move |socket, _, from| {
                let answer = vec![1; size];
                for _ in 0..count {
                    socket.send_to(&answer, from).ok();
                }
                socket.send_to(b"", from).ok();
            });
            let udp_port = UdpPort::reserve();
            let bounds = DatagramBounds {
                amplification: Some(by_default),
                ..DatagramBounds::default()
            };
            let bed = start(driver, &server, &udp_port, bounds);
            let client = client();
            let mut bytes = 0;
            for round in 1..=20 {
                client.send_to(&vec![0; request], udp_port.address()).expect("send");
                // The empty datagram comes last, and costs nothing.
                let mut answer = vec![0; 70_000];
                loop {
                    let (length, _) = client.recv_from(&mut answer).expect("the last datagram");
                    bytes += length;
                    if length == 0 {
                        break;
                    }
                }
                assert!(
                    bytes <= RATIO * request * round,
                    "{shape}: {bytes} bytes after {round} questions"
                );
            }
            let expected = (RATIO * request * 20 / size).min(20 * count) * size;
            assert!(bytes + size > expected, "{shape}: {bytes} bytes of {expected}");
            eventually("the drops to be counted", || {
                match dropped(&udp_port, "amplification") {
                    0.0 => Err("none"),
                    _ => Ok(()),
                }
            });
            drop(bed);
        }
    }
}

#[test]
fn exchanges_lift_amplification_limit() {
    for driver in DRIVERS {
        let server = Server::serve(|socket, request, from| {
            let factor = usize::from(request[0]);
            socket.send_to(&vec![2; request.len() * factor], from).ok();
        });
        let udp_port = UdpPort::reserve();
        let bounds = DatagramBounds {
            amplification: Some(Amplification {
                ratio: 2,
                proved_after: 4,
            }),
            ..DatagramBounds::default()
        };
        let bed = start(driver, &server, &udp_port, bounds);
        let client = client();
        let ask = |factor: u8| {
            client.send_to(&[factor; 100], udp_port.address()).expect("send");
            client.recv_from(&mut [0; 30_000]).expect("an answer").0
        };
        for _ in 0..4 {
            assert_eq!(ask(2), 200);
        }
        assert_eq!(ask(200), 20_000, "the fifth datagram is the fourth exchange");
        drop(bed);
    }
}

#[test]
fn policy_changes_apply_to_existing_flows() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let udp_port = UdpPort::reserve();
        let bed = start(driver, &server, &udp_port, DatagramBounds::default());
        let [flooder, other] = [5, 6].map(|fourth| client_on(source(4, fourth).into()));
        let change = |generation, guard| {
            let udp = UdpSettings::default();
            let listener = listener(udp_port.key(), Some(&[server.share()]), &settings(guard), &udp);
            bed.activate(plans::plan(generation, &[listener]));
        };
        let before = [&flooder, &other].map(|client| mirror(client, udp_port.address()));
        let datagrams = DatagramBounds {
            packets: hourly(3),
            ..DatagramBounds::default()
        };
        change(
            2,
            GuardSettings {
                datagrams,
                // The rate limit for new flows does not affect existing ones.
                rate_per_client: hourly(1),
                ..GuardSettings::default()
            },
        );
        for _ in 0..5 {
            flooder.send_to(b"datagram", udp_port.address()).expect("send");
        }
        expect_dropped(&udp_port, "rate_limited", 2.0);
        assert_eq!(mirror(&other, udp_port.address()), before[1]);
        change(
            3,
            GuardSettings {
                sources: Some(filter(true, &[("127.0.4.5", false)])),
                ..GuardSettings::default()
            },
        );
        // Without another datagram.
        expect_closed(udp_port.port(), "acl_denied", 1.0);
        flooder.send_to(b"datagram", udp_port.address()).expect("send");
        expect_dropped(&udp_port, "acl_denied", 1.0);
        assert_eq!(mirror(&other, udp_port.address()), before[1]);
        assert_eq!(bed.plane.stats().flows, 1);
    }
}
