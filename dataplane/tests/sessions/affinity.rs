//! Clients that stay with an endpoint under client-IP affinity.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use guideway_dataplane::Config;
use guideway_plan::flow::FlowKey;
use guideway_plan::node::Protocol;
use guideway_plan::plan::{Affinity, AffinityKind, EndpointPhase, Replication, Why};
use rustix::net::{AddressFamily, SocketType};

use super::fixture::client_ip;
use crate::bed::datagrams::{Server, UdpPort, client_on, mirror};
use crate::bed::endpoint::Endpoint;
use crate::bed::first_choice::FirstChoice;
use crate::bed::plans::{self, Phases};
use crate::bed::recorder::recorded;
use crate::bed::{DRIVERS, Port, TestBed, config, eventually, read_exactly, with_deadline};

const LONG: Duration = Duration::from_secs(3600);

fn ip(last: u8) -> IpAddr {
    [127, 0, 0, last].into()
}

/// Dials from an address of the loopback.
fn dial_from(ip: IpAddr, to: SocketAddr) -> TcpStream {
    let socket = rustix::net::socket(AddressFamily::INET, SocketType::STREAM, None).expect("socket");
    rustix::net::bind(&socket, &SocketAddr::new(ip, 0)).expect("bind");
    rustix::net::connect(&socket, &to).expect("connect");
    with_deadline(socket.into())
}

/// Connects, reads the endpoint's name and closes.
fn ask(ip: IpAddr, to: SocketAddr) -> Vec<u8> {
    read_exactly(&dial_from(ip, to), 1)
}

/// Endpoints named 0, 1, 2, ...
fn endpoints() -> [Endpoint; 6] {
    ["0", "1", "2", "3", "4", "5"].map(Endpoint::named)
}

fn start(config: Config, affinity: Affinity, active: &[plans::Share]) -> (TestBed, Port) {
    let (bed, port) = (TestBed::start(config), Port::reserve());
    let phases = Phases {
        active,
        affinity,
        ..Phases::default()
    };
    bed.activate(phases.plan(1, port.loopback_key()));
    bed.wait_bound();
    (bed, port)
}

fn activate(bed: &TestBed, port: &Port, generation: u64, affinity: Affinity, active: &[plans::Share]) {
    let phases = Phases {
        active,
        affinity,
        ..Phases::default()
    };
    bed.activate(phases.plan(generation, port.loopback_key()));
}

#[test]
fn affinity_survives_added_endpoints() {
    for driver in DRIVERS {
        let endpoints = endpoints();
        let shares = endpoints.each_ref().map(Endpoint::share);
        let (bed, port) = start(config(driver), client_ip(LONG), &shares[..2]);
        let words: Vec<Vec<u8>> = (1..=20).map(|last| ask(ip(last), port.address())).collect();
        assert_eq!(words.iter().collect::<BTreeSet<_>>().len(), 2);
        activate(&bed, &port, 2, client_ip(LONG), &shares);
        for _ in 0..3 {
            for (last, word) in (1..=20).zip(&words) {
                assert_eq!(&ask(ip(last), port.address()), word);
            }
        }
        let new: BTreeSet<Vec<u8>> = (100..140).map(|last| ask(ip(last), port.address())).collect();
        assert!(new.len() > 2);
        let rows = bed.plane.sessions(|_| true);
        assert_eq!(rows.silent, 0);
    }
}

#[test]
fn affinity_groups_clients_by_prefix() {
    for driver in DRIVERS {
        let servers: Vec<Server> = (0..6).map(|_| Server::reflecting()).collect();
        let shares: Vec<plans::Share> = servers.iter().map(Server::share).collect();
        let udp_port = UdpPort::reserve();
        let bed = TestBed::start(config(driver));
        let phases = Phases {
            active: &shares,
            affinity: Affinity {
                kind: AffinityKind::ClientIp {
                    v4_prefix: 24,
                    v6_prefix: 64,
                    timeout: LONG,
                },
                replication: Replication::OnChange,
            },
            ..Phases::default()
        };
        bed.activate(phases.plan(1, udp_port.key()));
        bed.wait_bound();
        let clients: Vec<UdpSocket> = (1..=60).map(|last| client_on(ip(last))).collect();
        let near: BTreeSet<SocketAddr> = clients
            .iter()
            .map(|client| mirror(client, udp_port.address()).endpoint)
            .collect();
        assert_eq!(near.len(), 1);
        let far: Vec<UdpSocket> = (1..=60).map(|third| client_on([127, 0, third, 1].into())).collect();
        let far: BTreeSet<SocketAddr> = far
            .iter()
            .map(|client| mirror(client, udp_port.address()).endpoint)
            .collect();
        assert!(far.len() > 3);
    }
}

#[test]
fn affinity_expires_after_last_session() {
    for driver in DRIVERS {
        let endpoints = endpoints();
        let shares = endpoints.each_ref().map(Endpoint::share);
        // Every entry is visible as a desired pin.
        let short = Affinity {
            replication: Replication::Always,
            ..client_ip(Duration::from_secs(1))
        };
        let (bed, port) = start(config(driver), short, &shares[..1]);
        let held = dial_from(ip(1), port.address());
        read_exactly(&held, 1);
        for last in 2..=20 {
            ask(ip(last), port.address());
        }
        assert_eq!(bed.plane.pin_needs().len(), 20);
        activate(&bed, &port, 2, short, &shares);
        eventually("the others to be forgotten", || {
            let left = bed.plane.pin_needs().len();
            if left == 1 { Ok(()) } else { Err(format!("{left} left")) }
        });
        assert_eq!(ask(ip(1), port.address()), b"0");
        let others: BTreeSet<Vec<u8>> = (2..=20).map(|last| ask(ip(last), port.address())).collect();
        assert!(others.len() > 2);
    }
}

#[test]
fn drain_moves_clients_on_next_session() {
    for driver in DRIVERS {
        let endpoints = endpoints();
        let shares = endpoints.each_ref().map(Endpoint::share);
        let (bed, port) = start(config(driver), client_ip(LONG), &shares[..2]);
        let first: Vec<TcpStream> = (1..=20).map(|last| dial_from(ip(last), port.address())).collect();
        let words: Vec<Vec<u8>> = first.iter().map(|stream| read_exactly(stream, 1)).collect();
        let phases = Phases {
            active: &shares[..2],
            prepared: Some(&shares[1..2]),
            standings: &[(endpoints[0].address(), EndpointPhase::Draining)],
            affinity: client_ip(LONG),
            ..Phases::default()
        };
        bed.prepare(phases.plan(2, port.loopback_key()));
        assert!(words.iter().any(|word| word == b"0"));
        for last in 1..=20 {
            assert_eq!(ask(ip(last), port.address()), b"1");
        }
        bed.wait_sessions(20);
        // Clients do not move back when the endpoint returns.
        activate(&bed, &port, 3, client_ip(LONG), &shares[..2]);
        for last in 1..=20 {
            assert_eq!(ask(ip(last), port.address()), b"1");
        }
    }
}

#[test]
fn full_table_evicts_only_idle_entries() {
    for driver in DRIVERS {
        recorded();
        let endpoints = endpoints();
        let shares = endpoints.each_ref().map(Endpoint::share);
        let mut config = config(driver);
        config.max_affinity_entries = 5;
        let (bed, port) = start(config, client_ip(LONG), &shares[..1]);
        let shed = || recorded().values("affinity_entries_shed_total").values().sum::<f64>();
        let before = shed();
        let held: Vec<TcpStream> = (1..=5).map(|last| dial_from(ip(last), port.address())).collect();
        for stream in &held {
            read_exactly(stream, 1);
        }
        for last in 6..=10 {
            assert_eq!(ask(ip(last), port.address()), b"0");
        }
        activate(&bed, &port, 2, client_ip(LONG), &shares);
        for last in 1..=5 {
            assert_eq!(ask(ip(last), port.address()), b"0");
        }
        let others: BTreeSet<Vec<u8>> = (6..=30).map(|last| ask(ip(last), port.address())).collect();
        assert!(others.len() > 2);
        eventually("the shed clients to be counted", || {
            let shed = shed() - before;
            if shed >= 30.0 {
                Ok(())
            } else {
                Err(format!("{shed} shed"))
            }
        });
        drop(held);
        bed.wait_sessions(0);
        // Each new client now evicts an idle entry.
        for last in 40..=44 {
            let word = ask(ip(last), port.address());
            bed.wait_sessions(0);
            assert_eq!(ask(ip(last), port.address()), word);
        }
    }
}

/// The endpoint of a client cannot be reached: it goes to the next one, and stays with that.
#[test]
fn affinity_follows_redispatch() {
    for driver in DRIVERS {
        let endpoints = endpoints();
        let mut shares = vec![(plans::endpoint(plans::closed_address()).0, 1_000_000)];
        shares.extend(endpoints.iter().map(Endpoint::share));
        let (bed, port) = start(config(driver), client_ip(LONG), &shares);
        let dead = FirstChoice::new(&shares, port.address());
        let key = |last| FlowKey::client_ip(Protocol::Tcp, port.number(), ip(last), 32);
        let clients: Vec<u8> = (1..=254).filter(|last| dead.takes_key(key(*last))).take(20).collect();
        assert_eq!(clients.len(), 20);
        let look = |last, expected| {
            let stream = dial_from(ip(last), port.address());
            let word = read_exactly(&stream, 1);
            let client = stream.local_addr().expect("address");
            let rows = bed.plane.sessions(|row| row.client == client).found;
            let whys: Vec<_> = rows.iter().map(|row| row.why).collect();
            assert_eq!(whys, [Some(expected)]);
            word
        };
        let words: Vec<Vec<u8>> = clients.iter().map(|last| look(*last, Why::Redispatch)).collect();
        for (last, word) in clients.into_iter().zip(&words) {
            assert_eq!(&look(last, Why::Affinity), word);
        }
    }
}
