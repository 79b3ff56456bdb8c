//! Endpoint selection and reselection for UDP.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, UdpSocket};

use guideway_maglev::Target;
use guideway_plan::flow::FlowKey;
use guideway_plan::node::Protocol;
use guideway_plan::plan::{BackendSettings, Entry, UdpSettings};

use crate::bed::datagrams::{ClosedPort, Server, UdpPort, answers, ask, bed, client, mirror, send_dropped};
use crate::bed::first_choice::FirstChoice;
use crate::bed::recorder::recorded;
use crate::bed::{DRIVERS, config, plans};

#[test]
fn new_flows_follow_weights() {
    const CLIENTS: u32 = 1000;
    for driver in DRIVERS {
        let servers = [Server::reflecting(), Server::reflecting()];
        let shares = [
            (Target::Endpoint(servers[0].address()), 70),
            (Target::Endpoint(servers[1].address()), 30),
        ];
        let udp_port = UdpPort::reserve();
        let _bed = bed(config(driver), &udp_port, &shares, &UdpSettings::default());
        let pool = plans::pool(&shares, &BackendSettings::default());
        let clients: Vec<_> = (0..CLIENTS).map(|_| client()).collect();
        for client in &clients {
            let name = client.local_addr().expect("address");
            let hash = FlowKey::five_tuple(Protocol::Udp, udp_port.port(), name).hash(plans::SEED);
            let expected = pool.table.choose(hash).map(|entry| &pool.entries[usize::from(entry)]);
            let endpoint = mirror(client, udp_port.address()).endpoint;
            assert!(matches!(expected, Some(Entry::Endpoint { address, .. }) if *address == endpoint));
        }
        // Every flow follows the table, whose 65 537 rows follow the weights. A count of the flows would depend on their random ports.
        let rows: BTreeMap<_, _> = pool.table.targets().iter().copied().zip(pool.table.shares()).collect();
        assert_eq!(shares.map(|(target, _)| rows[&target]), [45_876, 19_661]);
    }
}

#[test]
fn share_of_an_invalid_backend_is_dropped() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let shares = [server.share(), (Target::Reject(0), 1)];
        let udp_port = UdpPort::reserve();
        let bed = bed(config(driver), &udp_port, &shares, &UdpSettings::default());
        let pool = plans::pool(&shares, &BackendSettings::default());
        let (mut dropped, mut served) = (0, 0);
        for client in (0..30).map(|_| client()).collect::<Vec<_>>() {
            let name = client.local_addr().expect("address");
            let hash = FlowKey::five_tuple(Protocol::Udp, udp_port.port(), name).hash(plans::SEED);
            let entry = pool.table.choose(hash).expect("entry");
            match pool.entries[usize::from(entry)] {
                Entry::Endpoint { .. } => {
                    mirror(&client, udp_port.address());
                    served += 1;
                }
                Entry::Reject { .. } => {
                    assert!(!answers(&client, udp_port.address()));
                    dropped += 1;
                }
            }
        }
        assert!(dropped > 0 && served > 0, "{dropped} dropped, {served} served");
        assert_eq!(bed.plane.stats().flows, served);
    }
}

/// Datagrams that are refused before any reply are retried past all dead endpoints.
#[test]
fn refused_first_datagrams_are_retried() {
    const CLIENTS: u64 = 40;
    for driver in DRIVERS {
        let dead: Vec<ClosedPort> = (0..10).map(|_| ClosedPort::at()).collect();
        let live = Server::echo();
        let mut shares: Vec<plans::Share> = dead.iter().map(|dead| plans::endpoint(dead.address())).collect();
        shares.push(live.share());
        let udp_port = UdpPort::reserve();
        let bed = bed(config(driver), &udp_port, &shares, &UdpSettings::default());
        let clients: Vec<_> = (0..CLIENTS).map(|_| client()).collect();
        for client in &clients {
            // Two at once, like DNS queries for A and AAAA.
            for request in [b"A", b"B"] {
                client.send_to(request, udp_port.address()).expect("send");
            }
            let mut answers = [0; 2];
            for answer in &mut answers {
                client.recv(std::slice::from_mut(answer)).expect("an answer in time");
            }
            answers.sort_unstable();
            assert_eq!(answers, *b"AB");
        }
        assert_eq!(bed.plane.stats().flows, CLIENTS);
    }
}

#[test]
fn answered_flow_moves_after_three_errors() {
    recorded();
    for driver in DRIVERS {
        let first = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("bind");
        let live = Server::reflecting();
        let address = first.local_addr().expect("address");
        let shares = [
            (Target::Endpoint(address), 100_000),
            (Target::Endpoint(live.address()), 1),
        ];
        let udp_port = UdpPort::reserve();
        let bed = bed(config(driver), &udp_port, &shares, &UdpSettings::default());
        let client = FirstChoice::new(&shares, udp_port.address()).client();
        exchange(&client, &udp_port, &first);
        // Keeps the port reserved while refusing datagrams.
        first.connect(address).expect("connect");
        (0..3).for_each(|_| send_dropped(&client, &udp_port));
        ask(&client, udp_port.address(), b"?");
        // And there the client stays, with one flow.
        let (first, second) = (mirror(&client, udp_port.address()), mirror(&client, udp_port.address()));
        assert_eq!((first.endpoint, &first), (live.address(), &second));
        assert_eq!(bed.plane.stats().flows, 1);
    }
}

/// Metrics sent to a server that never replies must not be duplicated when it exits.
#[test]
fn delivered_datagrams_are_not_retried() {
    for driver in DRIVERS {
        let servers = [0, 1].map(|_| UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("bind"));
        let [first, second] = servers.each_ref().map(|server| server.local_addr().expect("address"));
        let shares = [(Target::Endpoint(first), 100_000), (Target::Endpoint(second), 1)];
        let udp_port = UdpPort::reserve();
        let _bed = bed(config(driver), &udp_port, &shares, &UdpSettings::default());
        let client = FirstChoice::new(&shares, udp_port.address()).client();
        let mut taken = [0];
        for number in 0..6 {
            client.send_to(&[number], udp_port.address()).expect("send");
            servers[0].recv(&mut taken).expect("it comes");
            assert_eq!(taken, [number]);
        }
        // Keeps the port reserved while refusing datagrams.
        servers[0].connect(first).expect("connect");
        let short = std::time::Duration::from_secs(1);
        servers[1].set_read_timeout(Some(short)).expect("set");
        let next = (6..100).find(|number| {
            client.send_to(&[*number], udp_port.address()).expect("send");
            servers[1].recv(&mut taken).is_ok()
        });
        assert_eq!(next, Some(taken[0]), "only the last datagram is retried");
    }
}

/// One request and reply.
fn exchange(client: &UdpSocket, udp_port: &UdpPort, endpoint: &UdpSocket) {
    client.send_to(b"?", udp_port.address()).expect("send");
    let mut request = [0; 9];
    let (length, from) = endpoint.recv_from(&mut request).expect("question");
    endpoint.send_to(&request[..length], from).expect("answer");
    assert_eq!(client.recv(&mut [0; 9]).expect("an answer in time"), 1);
}

#[test]
fn flow_keeps_its_only_endpoint() {
    for driver in DRIVERS {
        let dead = ClosedPort::at();
        let udp_port = UdpPort::reserve();
        let shares = [plans::endpoint(dead.address())];
        let bed = bed(config(driver), &udp_port, &shares, &UdpSettings::default());
        let client = client();
        for _ in 0..10 {
            assert!(!answers(&client, udp_port.address()));
        }
        assert_eq!(bed.plane.stats().flows, 1);
    }
}

#[test]
fn reply_resets_error_count() {
    recorded();
    for driver in DRIVERS {
        // Answers one datagram, and refuses two: it is closed while they come. The reservation keeps other tests' clients off its port.
        let flaky = UdpPort::reserve();
        let address = flaky.address();
        let other = Server::reflecting();
        let shares = [
            (Target::Endpoint(address), 100_000),
            (Target::Endpoint(other.address()), 1),
        ];
        let udp_port = UdpPort::reserve();
        let bed = bed(config(driver), &udp_port, &shares, &UdpSettings::default());
        let client = FirstChoice::new(&shares, udp_port.address()).client();
        for _ in 0..5 {
            exchange(&client, &udp_port, &UdpSocket::bind(address).expect("the port is ours"));
            for _ in 0..2 {
                send_dropped(&client, &udp_port);
            }
        }
        assert_eq!(bed.plane.stats().flows, 1);
    }
}
