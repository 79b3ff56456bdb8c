//! UDP listener sockets and port conflicts.

use std::net::{SocketAddr, UdpSocket};

use guideway_plan::plan::UdpSettings;
use rustix::net::{AddressFamily, SocketType, sockopt};

use crate::bed::datagrams::{Server, UdpPort, bed, client, exactly, mirror};
use crate::bed::endpoint::Endpoint;
use crate::bed::{DRIVERS, TestBed, config, dial, plans, read_exactly};

#[test]
fn occupied_port_is_not_shared() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        for reuse_port in [false, true] {
            let udp_port = UdpPort::reserve();
            let other = rustix::net::socket(AddressFamily::INET, SocketType::DGRAM, None).expect("socket");
            sockopt::set_socket_reuseport(&other, reuse_port).expect("SO_REUSEPORT");
            rustix::net::bind(&other, &udp_port.address()).expect("bind");
            let bed = TestBed::start(config(driver));
            bed.activate(plans::plan(
                1,
                &[plans::listener(udp_port.key(), Some(&[server.share()]))],
            ));
            let failure = bed.wait_failed(udp_port.key());
            assert_eq!(failure.address, udp_port.address().to_string());
            assert!(failure.message.starts_with("EADDRINUSE"), "{}", failure.message);
            drop(other);
            bed.wait_bound();
            mirror(&client(), udp_port.address());
        }
    }
}

#[test]
fn listener_port_is_exclusive() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let udp_port = UdpPort::reserve();
        let _bed = bed(config(driver), &udp_port, &[server.share()], &UdpSettings::default());
        let other = rustix::net::socket(AddressFamily::INET, SocketType::DGRAM, None).expect("socket");
        sockopt::set_socket_reuseaddr(&other, true).expect("SO_REUSEADDR");
        rustix::net::bind(&other, &udp_port.address()).expect_err("the port is taken");
    }
}

#[test]
fn tcp_and_udp_listen_on_one_port() {
    for driver in DRIVERS {
        let (server, endpoint) = (Server::reflecting(), Endpoint::named("tcp"));
        let udp_port = UdpPort::reserve();
        let bed = TestBed::start(config(driver));
        let listeners = [
            plans::listener(udp_port.key(), Some(&[server.share()])),
            plans::listener(plans::exactly(udp_port.address()), Some(&[endpoint.share()])),
        ];
        bed.activate(plans::plan(1, &listeners));
        bed.wait_bound();
        mirror(&client(), udp_port.address());
        assert_eq!(read_exactly(&dial(udp_port.address()), 3), b"tcp");
        assert_eq!(bed.plane.stats().flows, 1);
    }
}

#[test]
fn listener_binds_port_used_by_flow() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let udp_port = UdpPort::reserve();
        let bed = bed(config(driver), &udp_port, &[server.share()], &UdpSettings::default());
        let client = client();
        let flow = mirror(&client, udp_port.address());
        let address = SocketAddr::from(([127, 0, 0, 3], flow.source.port()));
        let listener = |key| plans::listener(key, Some(&[server.share()]));
        bed.activate(plans::plan(2, &[listener(udp_port.key()), listener(exactly(address))]));
        bed.wait_bound();
        let other = UdpSocket::bind("127.0.0.1:0").expect("bind");
        other.set_read_timeout(Some(crate::bed::TIMEOUT)).expect("timeout");
        mirror(&other, address);
        assert_eq!(flow, mirror(&client, udp_port.address()), "the flow keeps its port");
        // The listener shares its port with the flow only.
        let third = rustix::net::socket(AddressFamily::INET, SocketType::DGRAM, None).expect("socket");
        sockopt::set_socket_reuseaddr(&third, true).expect("SO_REUSEADDR");
        rustix::net::bind(&third, &address).expect_err("the port is taken");
    }
}
