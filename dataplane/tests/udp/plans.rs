//! Plan changes with active flows.

use std::time::Duration;

use guideway_plan::plan::{ClientSettings, UdpSettings};

use crate::bed::datagrams::{Reflection, Server, UdpPort, answers, bed, client, listener, mirror};
use crate::bed::{DRIVERS, config, plans};

#[test]
fn flows_stay_while_their_endpoint_is_in_the_pool() {
    for driver in DRIVERS {
        let servers: Vec<Server> = (0..6).map(|_| Server::reflecting()).collect();
        let udp_port = UdpPort::reserve();
        let bed = bed(
            config(driver),
            &udp_port,
            &[servers[0].share()],
            &UdpSettings::default(),
        );
        let clients: Vec<_> = (0..100).map(|_| client()).collect();
        let look = || -> Vec<Reflection> {
            clients
                .iter()
                .map(|client| mirror(client, udp_port.address()))
                .collect()
        };
        let before = look();
        for generation in 2..=20 {
            let shares: Vec<plans::Share> = servers[..=usize::try_from(generation % 6).expect("small")]
                .iter()
                .map(Server::share)
                .collect();
            bed.activate(plans::plan(
                generation,
                &[plans::listener(udp_port.key(), Some(&shares))],
            ));
        }
        assert_eq!(before, look());
        assert_eq!(bed.plane.stats().flows, 100);
    }
}

#[test]
fn endpoint_removal_reselects_on_next_datagram() {
    for driver in DRIVERS {
        let (stays, goes) = (Server::reflecting(), Server::reflecting());
        let udp_port = UdpPort::reserve();
        let shares = [stays.share(), goes.share()];
        let bed = bed(config(driver), &udp_port, &shares, &UdpSettings::default());
        let clients: Vec<_> = (0..50).map(|_| client()).collect();
        let before: Vec<Reflection> = clients
            .iter()
            .map(|client| mirror(client, udp_port.address()))
            .collect();
        assert!(before.iter().any(|flow| flow.endpoint == goes.address()));
        bed.activate(plans::plan(2, &[plans::listener(udp_port.key(), Some(&shares[..1]))]));
        for (client, before) in clients.iter().zip(before) {
            let after = mirror(client, udp_port.address());
            assert_eq!(after.endpoint, stays.address());
            assert_eq!(after == before, before.endpoint == stays.address());
        }
        assert_eq!(bed.plane.stats().flows, 50);
    }
}

#[test]
fn quickly_restored_endpoint_keeps_flows() {
    for driver in DRIVERS {
        let (one, other) = (Server::reflecting(), Server::reflecting());
        let udp_port = UdpPort::reserve();
        let bed = bed(config(driver), &udp_port, &[one.share()], &UdpSettings::default());
        let client = client();
        let before = mirror(&client, udp_port.address());
        for (generation, server) in [(2, &other), (3, &one)] {
            let listener = plans::listener(udp_port.key(), Some(&[server.share()]));
            bed.activate(plans::plan(generation, &[listener]));
        }
        assert_eq!(before, mirror(&client, udp_port.address()));
    }
}

#[test]
fn flows_end_with_their_listener() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let (gone, stays) = (UdpPort::reserve(), UdpPort::reserve());
        let listener = |udp_port: &UdpPort| plans::listener(udp_port.key(), Some(&[server.share()]));
        let bed = bed(config(driver), &gone, &[server.share()], &UdpSettings::default());
        bed.activate(plans::plan(2, &[listener(&gone), listener(&stays)]));
        bed.wait_bound();
        let clients: Vec<_> = (0..600).map(|_| client()).collect();
        for client in &clients {
            mirror(client, gone.address());
        }
        let other = client();
        let before = mirror(&other, stays.address());
        bed.activate(plans::plan(3, &[listener(&stays)]));
        bed.wait_sessions(1);
        assert!(!answers(&clients[0], gone.address()));
        assert_eq!(before, mirror(&other, stays.address()));
        // The listener can be re-added immediately, and serves the same clients.
        bed.activate(plans::plan(4, &[listener(&gone), listener(&stays)]));
        bed.wait_bound();
        mirror(&clients[0], gone.address());
    }
}

#[test]
fn flows_end_with_their_route() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let udp_port = UdpPort::reserve();
        let bed = bed(config(driver), &udp_port, &[server.share()], &UdpSettings::default());
        let client = client();
        mirror(&client, udp_port.address());
        bed.activate(plans::plan(2, &[plans::listener(udp_port.key(), None)]));
        bed.wait_sessions(0);
        assert!(!answers(&client, udp_port.address()));
        assert_eq!(bed.plane.stats().flows, 0);
    }
}

#[test]
fn shorter_timeout_applies_to_existing_flows() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let udp_port = UdpPort::reserve();
        let long = UdpSettings {
            idle_timeout: Some(Duration::from_secs(3600)),
            ..UdpSettings::default()
        };
        let bed = bed(config(driver), &udp_port, &[server.share()], &long);
        mirror(&client(), udp_port.address());
        let short = UdpSettings {
            idle_timeout: Some(Duration::from_millis(50)),
            ..UdpSettings::default()
        };
        let listener = listener(
            udp_port.key(),
            Some(&[server.share()]),
            &ClientSettings::default(),
            &short,
        );
        bed.activate(plans::plan(2, &[listener]));
        bed.wait_sessions(0);
    }
}
