//! UDP flow limits.

use std::time::Duration;

use guideway_dataplane::Config;
use guideway_plan::plan::{ClientSettings, UdpSettings};

use crate::bed::datagrams::{Server, UdpPort, answers, bed, client, client_on, listener, mirror};
use crate::bed::{DRIVERS, TestBed, config, plans};

/// A data plane with flow limits, whose flows do not expire during the test.
fn limited(config: Config, udp_port: &UdpPort, server: &Server, settings: &ClientSettings) -> TestBed {
    let bed = TestBed::start(config);
    let udp = UdpSettings {
        idle_timeout: Some(Duration::from_secs(3600)),
        ..UdpSettings::default()
    };
    let listener = listener(udp_port.key(), Some(&[server.share()]), settings, &udp);
    bed.activate(plans::plan(1, &[listener]));
    bed.wait_bound();
    bed
}

#[test]
fn listener_limit_drops_only_new_flows() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let udp_port = UdpPort::reserve();
        let settings = ClientSettings {
            max_flows: Some(5),
            ..ClientSettings::default()
        };
        let bed = limited(config(driver), &udp_port, &server, &settings);
        // Over both threads together.
        let served: Vec<_> = (0..5).map(|_| client()).collect();
        let first: Vec<_> = served.iter().map(|client| mirror(client, udp_port.address())).collect();
        for client in (0..5).map(|_| client()) {
            assert!(!answers(&client, udp_port.address()));
        }
        let again: Vec<_> = served.iter().map(|client| mirror(client, udp_port.address())).collect();
        assert_eq!(first, again);
        assert_eq!(bed.plane.stats().flows, 5);
        // A raised limit takes effect immediately.
        let udp = UdpSettings::default();
        let wider = listener(
            udp_port.key(),
            Some(&[server.share()]),
            &ClientSettings::default(),
            &udp,
        );
        bed.activate(plans::plan(2, &[wider]));
        mirror(&client(), udp_port.address());
    }
}

#[test]
fn client_limit_spares_other_clients() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let udp_port = UdpPort::reserve();
        let mut config = config(driver);
        config.udp_max_flows_per_client = 3;
        let bed = limited(config, &udp_port, &server, &ClientSettings::default());
        let first: Vec<_> = (0..3).map(|_| client()).collect();
        for client in &first {
            mirror(client, udp_port.address());
        }
        assert!(!answers(&client(), udp_port.address()));
        let other = client_on([127, 0, 0, 9].into());
        mirror(&other, udp_port.address());
        for client in &first {
            mirror(client, udp_port.address());
        }
        assert_eq!(bed.plane.stats().flows, 4);
    }
}

#[test]
fn closed_flow_frees_capacity() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let udp_port = UdpPort::reserve();
        let mut config = config(driver);
        (config.udp_max_flows, config.udp_max_flows_per_client) = (2, 2);
        let settings = UdpSettings {
            expected_replies: Some(1),
            ..UdpSettings::default()
        };
        let bed = bed(config, &udp_port, &[server.share()], &settings);
        for _ in 0..20 {
            mirror(&client(), udp_port.address());
            bed.wait_sessions(0);
        }
    }
}

#[test]
fn flow_counts_as_half_session() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let udp_port = UdpPort::reserve();
        let mut config = config(driver);
        config.max_sessions = Some(3);
        let bed = limited(config, &udp_port, &server, &ClientSettings::default());
        let clients: Vec<_> = (0..6).map(|_| client()).collect();
        for client in &clients {
            mirror(client, udp_port.address());
        }
        assert!(!answers(&client(), udp_port.address()));
        assert_eq!(bed.plane.stats().flows, 6);
    }
}
