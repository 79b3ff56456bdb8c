//! A port range is one listener of the plan, and takes no port that another listener serves.

use guideway_resources::kind::Kind;
use serde_json::{Value, json};

use crate::fixture::{World, backend, condition, gateway, refused, route, tcp, tls, udp};
use crate::plan::tests::compile_small;
use crate::state::State;

fn policy(gateway: &str, start: u16, end: u16) -> Value {
    let target =
        json!({"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": gateway, "sectionName": "main"});
    json!({
        "kind": "ClientTrafficPolicy", "metadata": {"name": gateway},
        "spec": {"targetRefs": [target], "portRange": {"start": start, "end": end}},
    })
}

fn with_range(start: u16, end: u16) -> World {
    let mut world = World::new();
    world.create(gateway("range", json!([tcp("main", start)])));
    world.create(policy("range", start, end));
    world
}

/// First and last port of each listener of the plan; the same after a restart from a snapshot.
fn served(world: &World) -> Vec<(u16, u16)> {
    let records: Vec<Vec<u8>> = world.state.snapshot_records().collect();
    let restored = State::from_snapshot_records(records.iter().map(Vec::as_slice)).expect("a snapshot");
    let plan = compile_small(&world.state, None);
    assert_eq!(plan, compile_small(&restored, None));
    let listeners = plan.listeners.iter();
    listeners.map(|listener| listener.ports().into_inner()).collect()
}

fn assert_accepted(world: &World, reason: &str, part: &str) {
    let status = world.policy(Kind::ClientTrafficPolicy, "range");
    let accepted = condition(&status.ancestors[0].conditions, "Accepted");
    assert!(
        accepted.reason == reason && accepted.message.contains(part),
        "{accepted:?}"
    );
}

#[test]
fn listener_waits_for_port_inside_range() {
    let mut world = with_range(100, 200);
    world.create(gateway(
        "late",
        json!([tcp("main", 200), tcp("after", 201), udp("udp", 150)]),
    ));
    assert_eq!(served(&world), [(100, 200), (201, 201), (150, 150)]);
    let late = world.listener("late", "main");
    let conflicted = condition(&late.conditions, "Conflicted");
    assert!(conflicted.message.contains("default/range"), "{conflicted:?}");

    world.replace(policy("range", 100, 199));
    assert_eq!(served(&world), [(100, 199), (200, 200), (201, 201), (150, 150)]);
}

#[test]
fn deleting_gateway_or_policy_frees_ports() {
    for (kind, left) in [
        (Kind::Gateway, vec![(150, 150)]),
        (Kind::ClientTrafficPolicy, vec![(100, 100), (150, 150)]),
    ] {
        let mut world = with_range(100, 200);
        world.create(gateway("late", json!([tcp("main", 150)])));
        world.delete(kind, "default", "range");
        assert_eq!(served(&world), left, "{kind:?}");
    }
}

#[test]
fn range_waits_for_served_port() {
    let mut world = with_range(100, 120);
    world.create(gateway("other", json!([tcp("main", 150)])));
    world.replace(policy("range", 100, 200));
    assert_eq!(served(&world), [(100, 100), (150, 150)]);
    assert_accepted(&world, "Conflicted", "port 150 belongs to listener \"main\"");

    world.delete(Kind::Gateway, "default", "other");
    assert_eq!(served(&world), [(100, 200)]);
    assert_accepted(&world, "Accepted", "");
}

#[test]
fn range_must_fit_its_listener() {
    let mut world = with_range(100, 200);
    world.replace(gateway("range", json!([tcp("main", 99)])));
    assert_accepted(&world, "Invalid", "has port 99");
    world.replace(gateway("range", json!([tls("main", 100, "a.test")])));
    assert_accepted(&world, "Invalid", "has protocol TLS");
    assert_eq!(served(&world), [(100, 100)]);
}

#[test]
fn large_ranges_need_kernel_forwarding() {
    let mut world = with_range(1000, 1999);
    world.create(backend("servers", json!([{"ip": "10.0.0.1", "port": 1000}])));
    let refs = json!([{"group": "guideway.dev", "kind": "Backend", "name": "servers"}]);
    world.create(route("servers", "range", refs));
    assert_eq!(served(&world), [(1000, 1999)]);
    world.replace(policy("range", 1000, 2000));
    assert_accepted(&world, "Invalid", "it has 1001 ports");

    world.replace(policy("range", 1000, 10_999));
    let before = compile_small(&world.state, None);
    let target = json!({"group": "gateway.networking.k8s.io", "kind": "TCPRoute", "name": "servers"});
    world.create(json!({
        "kind": "BackendTrafficPolicy", "metadata": {"name": "nat"},
        "spec": {"targetRefs": [target], "forwarding": {"mode": "NAT"}},
    }));
    assert_accepted(&world, "Accepted", "");
    let after = compile_small(&world.state, Some(&before));
    assert_eq!(before.listeners[0].ports(), 1000..=1000);
    assert_eq!(after.listeners[0].ports(), 1000..=10_999);
}

#[test]
fn exposure_policies_and_quotas_count_every_port() {
    for (kind, spec, message) in [
        ("ExposurePolicy", json!({"ports": ["100-149", "151-200"]}), "port 150"),
        (
            "ResourceQuota",
            json!({"hard": {"guideway.dev/range-ports": "100"}}),
            "requested: guideway.dev/range-ports=101",
        ),
    ] {
        let mut world = World::new();
        world.create(json!({"kind": kind, "metadata": {"name": "limit"}, "spec": spec}));
        let command = world.creation(policy("range", 100, 200));
        let refusal = refused(world.apply(command)).to_string();
        assert!(refusal.contains(message), "{refusal}");
        world.create(policy("range", 100, 149));
    }
}
