//! UDP flow limits.

use std::time::Duration;

use guideway_dataplane::Config;
use guideway_model::plan::{ClientSettings, UdpSettings};

use crate::bed::datagrams::{Gate, Server, answers, bed, client, client_on, listener, mirror};
use crate::bed::{Bed, DRIVERS, config, plans};

/// A data plane with flow limits, whose flows do not expire during the test.
fn limited(config: Config, gate: &Gate, server: &Server, settings: &ClientSettings) -> Bed {
    let bed = Bed::start(config);
    let udp = UdpSettings {
        idle_timeout: Some(Duration::from_secs(3600)),
        ..UdpSettings::default()
    };
    let listener = listener(gate.key(), Some(&[server.share()]), settings, &udp);
    bed.activate(plans::plan(1, &[listener]));
    bed.wait_bound();
    bed
}

#[test]
fn listener_limit_drops_only_new_flows() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let gate = Gate::reserve();
        let settings = ClientSettings {
            max_flows: Some(5),
            ..ClientSettings::default()
        };
        let bed = limited(config(driver), &gate, &server, &settings);
        // Over both threads together.
        let served: Vec<_> = (0..5).map(|_| client()).collect();
        let first: Vec<_> = served.iter().map(|client| mirror(client, gate.address())).collect();
        for client in (0..5).map(|_| client()) {
            assert!(!answers(&client, gate.address()));
        }
        let again: Vec<_> = served.iter().map(|client| mirror(client, gate.address())).collect();
        assert_eq!(first, again);
        assert_eq!(bed.plane.figures().flows, 5);
        // A higher limit counts at once.
        let udp = UdpSettings::default();
        let wider = listener(gate.key(), Some(&[server.share()]), &ClientSettings::default(), &udp);
        bed.activate(plans::plan(2, &[wider]));
        mirror(&client(), gate.address());
    }
}

#[test]
fn client_limit_spares_other_clients() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let gate = Gate::reserve();
        let mut config = config(driver);
        config.udp_max_flows_per_client = 3;
        let bed = limited(config, &gate, &server, &ClientSettings::default());
        let first: Vec<_> = (0..3).map(|_| client()).collect();
        for client in &first {
            mirror(client, gate.address());
        }
        assert!(!answers(&client(), gate.address()));
        let other = client_on([127, 0, 0, 9].into());
        mirror(&other, gate.address());
        for client in &first {
            mirror(client, gate.address());
        }
        assert_eq!(bed.plane.figures().flows, 4);
    }
}

#[test]
fn closed_flow_frees_capacity() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let gate = Gate::reserve();
        let mut config = config(driver);
        (config.udp_max_flows, config.udp_max_flows_per_client) = (2, 2);
        let settings = UdpSettings {
            expected_replies: Some(1),
            ..UdpSettings::default()
        };
        let bed = bed(config, &gate, &[server.share()], &settings);
        for _ in 0..20 {
            mirror(&client(), gate.address());
            bed.wait_sessions(0);
        }
    }
}

#[test]
fn flow_counts_as_half_session() {
    for driver in DRIVERS {
        let server = Server::reflecting();
        let gate = Gate::reserve();
        let mut config = config(driver);
        config.max_sessions = Some(3);
        let bed = limited(config, &gate, &server, &ClientSettings::default());
        let clients: Vec<_> = (0..6).map(|_| client()).collect();
        for client in &clients {
            mirror(client, gate.address());
        }
        assert!(!answers(&client(), gate.address()));
        assert_eq!(bed.plane.figures().flows, 6);
    }
}
