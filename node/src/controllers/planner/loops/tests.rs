//! Which routes form a loop. This node is `a`; `b` has the peer address 203.0.113.2. Nothing is sent.

use guideway_plan::Incarnation;
use guideway_plan::node::{BindAddress, BindFailure, BindResult, NodeInfo, Protocol};
use guideway_resources::Kind;
use guideway_resources::meta::UnixMillis;
use guideway_state::Command;
use guideway_state::plan;
use serde_json::{Value, json};

use super::*;
use crate::fixture::{self, NOW};

const OWN: NodeId = NodeId(1);

fn cluster() -> State {
    let mut state = fixture::founded_by(fixture::facts("a"));
    let b = NodeInfo {
        peer_address: "203.0.113.2:7000".to_owned(),
        ..fixture::facts("b")
    };
    fixture::bring_up(&mut state, NOW, &["a"]);
    fixture::apply(&mut state, NOW, Command::JoinNode { node: b });
    state
}

/// A Gateway with one listener, and its route and Backend, all of one name. `more` is merged into the Gateway's spec.
fn add(state: &mut State, name: &str, (protocol, port): (&str, u16), endpoints: &[&str], more: &Value) {
    let mut listener = json!({"name": "l", "protocol": protocol, "port": port});
    let refs = json!([{"group": "guideway.dev", "kind": "Backend", "name": name}]);
    let mut route = json!({"parentRefs": [{"name": name}], "rules": [{"backendRefs": refs}]});
    let kind = match protocol {
        "TCP" => Kind::TcpRoute,
        "UDP" => Kind::UdpRoute,
        _ => {
            listener["tls"] = json!({"mode": "Passthrough"});
            listener["hostname"] = json!(format!("{}.test", &name[..1]));
            route["hostnames"] = json!([listener["hostname"]]);
            Kind::TlsRoute
        }
    };
    let mut gateway = more.clone();
    gateway["gatewayClassName"] = json!("guideway");
    gateway["listeners"] = json!([listener]);
    let endpoints = endpoints.iter().map(|endpoint| {
        let endpoint: SocketAddr = endpoint.parse().expect("an address");
        json!({"ip": endpoint.ip(), "port": endpoint.port()})
    });
    fixture::create(
        state,
        Kind::Backend,
        name,
        &json!({"endpoints": endpoints.collect::<Value>()}),
    );
    fixture::create(state, Kind::Gateway, name, &gateway);
    fixture::create(state, kind, name, &route);
}

/// Each route with each of its endpoints that is down in the plan that is served.
fn broken(state: &State) -> Vec<String> {
    let plan = Arc::new(plan::compile(state, None));
    let served = Loops::find(&plan, None, state, OWN).break_in(plan);
    let mut broken = Vec::new();
    for route in served.listeners.iter().flat_map(|listener| listener.service.routes()) {
        for entry in &route.pool.entries {
            if let Entry::Endpoint { address, standing, .. } = entry
                && *standing == EndpointPhase::Down
            {
                broken.push(format!("{} {address}", route.name));
            }
        }
    }
    broken.sort();
    broken
}

#[test]
fn route_to_own_listener_is_a_loop() {
    for protocol in ["TCP", "UDP", "TLS"] {
        for (endpoint, is_loop) in [
            ("127.0.0.1:53", true),
            ("127.9.9.9:53", true),
            ("203.0.113.2:53", true),
            ("203.0.113.3:53", false),
            ("127.0.0.1:54", false),
        ] {
            let mut state = cluster();
            add(
                &mut state,
                "r",
                (protocol, 53),
                &[endpoint, "203.0.113.9:53"],
                &json!({}),
            );
            let expected = Vec::from_iter(is_loop.then(|| format!("r {endpoint}")));
            assert_eq!(broken(&state), expected, "{protocol}");
        }
    }
}

#[test]
fn only_edges_of_cycle_are_broken() {
    let mut state = cluster();
    for (name, port, endpoints) in [
        ("into", 1, &["127.0.0.1:2"][..]),
        ("one", 2, &["203.0.113.2:3"]),
        ("two", 3, &["127.0.0.1:4"]),
        ("three", 4, &["127.0.0.1:2", "127.0.0.1:5"]),
        ("out", 5, &["203.0.113.9:5"]),
    ] {
        add(&mut state, name, ("TCP", port), endpoints, &json!({}));
    }
    add(&mut state, "udp", ("UDP", 9), &["127.0.0.1:1"], &json!({}));
    assert_eq!(
        broken(&state),
        ["one 203.0.113.2:3", "three 127.0.0.1:2", "two 127.0.0.1:4"]
    );
}

#[test]
fn different_server_names_form_no_loop() {
    let mut state = cluster();
    for (name, port, endpoint) in [
        ("a1", 1, "127.0.0.1:2"),
        ("a2", 2, "203.0.113.9:443"),
        ("b2", 2, "127.0.0.1:1"),
        ("b1", 1, "203.0.113.9:443"),
    ] {
        add(&mut state, name, ("TLS", port), &[endpoint], &json!({}));
    }
    assert_eq!(broken(&state), [""; 0]);
}

#[test]
fn loops_through_floating_addresses_are_found() {
    let mut state = cluster();
    // Before the pool, from which it would take an address.
    add(&mut state, "wildcard", ("UDP", 54), &["203.0.113.100:54"], &json!({}));
    let pool = json!({"addresses": ["203.0.113.100/32"], "announce": "Layer2"});
    fixture::create(&mut state, Kind::IpAddressPool, "pool", &pool);
    let floating = json!({"addresses": [{"value": "203.0.113.100"}]});
    add(&mut state, "floating", ("UDP", 53), &["203.0.113.100:53"], &floating);
    assert_eq!(
        broken(&state),
        ["floating 203.0.113.100:53", "wildcard 203.0.113.100:54"]
    );
}

#[test]
fn unbound_listeners_form_no_loop() {
    let mut state = cluster();
    let elsewhere = json!({"addresses": [{"value": "203.0.113.50"}]});
    add(&mut state, "elsewhere", ("TCP", 80), &["203.0.113.50:80"], &elsewhere);
    add(&mut state, "held", ("TCP", 5432), &["127.0.0.1:5432"], &json!({}));
    assert_eq!(broken(&state), ["held 127.0.0.1:5432"]);
    let socket = SocketKey {
        protocol: Protocol::Tcp,
        address: BindAddress::NodeDefault,
        port: 5432,
    };
    let failure = BindFailure {
        address: "0.0.0.0:5432".to_owned(),
        errno: 98,
        message: "EADDRINUSE".to_owned(),
    };
    let report = Command::ReportBinds {
        node: OWN,
        incarnation: Incarnation(1),
        binds: state.bind_report(OWN, &BTreeMap::from([(socket, BindResult::Failed(failure))])),
    };
    fixture::apply(&mut state, UnixMillis(NOW.0 + 1), report);
    assert_eq!(broken(&state), [""; 0]);
}

#[test]
fn new_listener_closes_a_loop_of_unchanged_routes() {
    let mut state = cluster();
    add(&mut state, "b", ("TCP", 54), &["203.0.113.9:1"], &json!({}));
    let mut plans = vec![plan::compile(&state, None)];
    for (name, port, endpoint) in [("a", 53, "127.0.0.1:52"), ("c", 52, "127.0.0.1:53")] {
        add(&mut state, name, ("TCP", port), &[endpoint], &json!({}));
        let plan = plan::compile(&state, plans.last());
        let loops = Loops::find(&plan, plans.last(), &state, OWN);
        assert_eq!(loops, Loops::find(&plan, None, &state, OWN));
        assert_eq!(loops.findings().len(), if name == "c" { 2 } else { 0 });
        plans.push(plan);
    }
}
