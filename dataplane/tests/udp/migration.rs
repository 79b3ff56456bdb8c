//! Datagrams that reach another thread than the one that has their flow.

use std::net::UdpSocket;

use guideway_plan::plan::UdpSettings;
use rustix::net::{AddressFamily, SocketType, sockopt};

use crate::bed::datagrams::{Server, UdpPort, bed, client, mirror};
use crate::bed::recorder::recorded;
use crate::bed::{DRIVERS, TIMEOUT, config, eventually};

/// Adding a socket to the `SO_REUSEPORT` group rehashes some flows to the other worker, and some to the new socket.
#[test]
fn rehashed_datagrams_reach_owning_worker() {
    const CLIENTS: usize = 300;
    for driver in DRIVERS {
        recorded();
        let server = Server::reflecting();
        let udp_port = UdpPort::reserve();
        let bed = bed(config(driver), &udp_port, &[server.share()], &UdpSettings::default());
        let clients: Vec<UdpSocket> = (0..CLIENTS).map(|_| client()).collect();
        let before: Vec<_> = clients
            .iter()
            .map(|client| mirror(client, udp_port.address()))
            .collect();
        let intruder = rustix::net::socket(AddressFamily::INET, SocketType::DGRAM, None).expect("socket");
        sockopt::set_socket_reuseport(&intruder, true).expect("SO_REUSEPORT");
        rustix::net::bind(&intruder, &udp_port.address()).expect("bind");
        let intruder = UdpSocket::from(intruder);
        intruder.set_nonblocking(true).expect("non-blocking");
        let mut taken = 0;
        for (client, before) in clients.iter().zip(&before) {
            client.send_to(b"?", udp_port.address()).expect("send");
            // The kernel has put the datagram into a socket before the send returns.
            if intruder.recv(&mut [0; 9]).is_ok() {
                taken += 1;
                continue;
            }
            let mut answer = [0; 100];
            let length = client.recv(&mut answer).expect("an answer in time");
            let expected = format!("{} {}", before.endpoint, before.source);
            assert_eq!(String::from_utf8_lossy(&answer[..length]), expected);
        }
        assert!(
            taken > 0 && taken < CLIENTS,
            "{taken} of {CLIENTS} were steered to the third socket"
        );
        assert_eq!(bed.plane.stats().flows, CLIENTS as u64);
        eventually("datagrams to be handed over", || {
            let values = recorded().values(&format!("listener=port-{},", udp_port.port()));
            let handed = values
                .iter()
                .find(|(name, _)| name.starts_with("datagrams_handed_over"));
            handed.map(drop).ok_or(format!("{values:?}"))
        });
        drop(intruder);
        for (client, before) in clients.iter().zip(&before) {
            client.set_read_timeout(Some(TIMEOUT)).expect("timeout");
            assert_eq!(&mirror(client, udp_port.address()), before);
        }
    }
}
