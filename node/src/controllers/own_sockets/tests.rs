//! Tests of rejecting endpoints that are management sockets.

use std::net::Ipv4Addr;
use std::path::Path;

use guideway_admin::node_info;
use guideway_plan::health::{Check, Exchange, Probe};
use guideway_resources::Kind;
use guideway_state::plan;
use serde_json::{Value, json};

use super::*;
use crate::fixture;

fn config(more: &str) -> Config {
    let text = format!("name = \"one\"\nmetrics.listen = \"127.0.0.1:7445\"\n{more}");
    Config::parse(Path::new("node.toml"), &text).expect("valid").0
}

fn address(text: &str) -> SocketAddr {
    text.parse().expect("an address")
}

#[test]
fn local_socket_is_recognized_by_any_address() {
    for (endpoint, listen, expected) in [
        ("127.0.0.1:7445", "127.0.0.1:7445", true),
        ("[::ffff:127.0.0.1]:7445", "127.0.0.1:7445", true),
        ("0.0.0.0:7445", "127.0.0.1:7445", true),
        ("127.0.0.1:7446", "127.0.0.1:7445", false),
        ("127.0.0.2:7445", "127.0.0.1:7445", false),
        ("127.8.8.8:7443", "0.0.0.0:7443", true),
        ("[::1]:7443", "[::]:7443", true),
        ("192.0.2.77:7443", "0.0.0.0:7443", false),
    ] {
        let reached = reaches(address(endpoint), address(listen));
        assert_eq!(reached, expected, "{endpoint} at {listen}");
    }
}

/// The plan of a cluster in which a TCP and a TLS port lead to these endpoints.
fn plan_to(config: &Config, endpoints: &[&str]) -> Arc<Plan> {
    let mut state = fixture::founded_by(node_info::node_info(config));
    let endpoints = endpoints.iter().map(|endpoint| {
        let endpoint = address(endpoint);
        json!({"ip": endpoint.ip(), "port": endpoint.port()})
    });
    let passthrough = json!({"mode": "Passthrough"});
    let refs = json!([{"group": "guideway.dev", "kind": "Backend", "name": "b"}]);
    let route = |section: &str, more: Value| {
        let mut spec = json!({"parentRefs": [{"name": "g", "sectionName": section}], "rules": [{"backendRefs": refs}]});
        for (field, value) in more.as_object().expect("fields") {
            spec[field] = value.clone();
        }
        spec
    };
    let objects = [
        (Kind::Backend, json!({"endpoints": endpoints.collect::<Vec<_>>()})),
        (
            Kind::Gateway,
            json!({"gatewayClassName": "guideway", "listeners": [
                {"name": "tcp", "port": 5432, "protocol": "TCP"},
                {"name": "tls", "port": 443, "protocol": "TLS", "tls": passthrough},
            ]}),
        ),
        (Kind::TcpRoute, route("tcp", json!({}))),
        (Kind::TlsRoute, route("tls", json!({"hostnames": ["a.test"]}))),
    ];
    for (kind, spec) in objects {
        let name = if kind == Kind::Gateway { "g" } else { "b" };
        fixture::create(&mut state, kind, name, &spec);
    }
    Arc::new(plan::compile(&state, None))
}

#[test]
fn management_endpoints_are_rejected_without_moving_shares() {
    let config = config("");
    let own = OwnSockets::of(&config);
    let plan = plan_to(&config, &["10.0.0.1:80", "127.0.0.1:7445", "127.0.0.1:7446"]);
    let (served, refused) = own.refuse(Arc::clone(&plan));
    assert_eq!(refused, Refused::from([(address("127.0.0.1:7445"), "metrics.listen")]));
    assert_eq!(served.listeners.len(), 2);
    for (before, after) in plan.listeners.iter().zip(&served.listeners) {
        let [before, after] = [before, after].map(|listener| &listener.service.routes()[0].pool);
        assert_eq!(before.table, after.table, "shares stay as they are");
        assert_eq!(after.entry(address("127.0.0.1:7445")), None);
        for kept in ["10.0.0.1:80", "127.0.0.1:7446"].map(address) {
            assert_eq!(after.entry(kept), before.entry(kept));
        }
        let rejects = after.entries.iter().filter_map(|entry| match entry {
            Entry::Reject { origin } => Some(origin.as_str()),
            Entry::Endpoint { .. } => None,
        });
        assert_eq!(
            rejects.collect::<Vec<_>>(),
            ["Backend/default/b: 127.0.0.1:7445 is metrics.listen of this node"]
        );
    }
}

#[test]
fn unaffected_plan_is_not_copied() {
    let config = config("");
    let plan = plan_to(&config, &["10.0.0.1:7443", "127.0.0.1:80"]);
    let (served, refused) = OwnSockets::of(&config).refuse(Arc::clone(&plan));
    assert!(Arc::ptr_eq(&plan, &served) && refused.is_empty());
}

#[test]
fn precheck_covers_changed_listeners() {
    let config = config("");
    let own = OwnSockets::of(&config);
    let clear = plan_to(&config, &["127.0.0.1:80"]);
    assert!(!own.have_port_in(&clear, None));
    let mut changed = Plan::clone(&clear);
    changed.listeners[1] = Arc::clone(&plan_to(&config, &["10.0.0.1:7443"]).listeners[1]);
    assert!(own.have_port_in(&changed, Some(&clear)));
}

#[test]
fn probes_of_management_sockets_are_detected() {
    let own = OwnSockets::of(&config(""));
    let watched = |endpoint: &str, port: Option<u16>, probe: Probe| CheckTarget {
        endpoint: address(endpoint),
        check: Arc::new(Check {
            probe,
            address: port.map(|_| Ipv4Addr::LOCALHOST.into()),
            port,
            ..Check::passive()
        }),
    };
    let tcp = || Probe::Tcp(Vec::new());
    for (watched, expected) in [
        (watched("127.0.0.1:7445", None, tcp()), Some("metrics.listen")),
        (watched("10.0.0.1:80", Some(7445), tcp()), Some("metrics.listen")),
        (watched("10.0.0.1:80", Some(7446), tcp()), None),
        (watched("10.0.0.1:7445", None, tcp()), None),
        (watched("127.0.0.1:7445", None, Probe::Udp(Exchange::default())), None),
    ] {
        assert_eq!(own.probed_by(&watched), expected, "{watched:?}");
    }
}
