//! Tests Drains that keep affinity.

use guideway_resources::resource::DrainDetails;

use super::*;

const ENDPOINT: &str = "10.0.0.3:80";

/// The route `b` has client-IP affinity, and the Drain `d` keeps it.
fn keeping(more: Value) -> World {
    let mut world = world();
    let target = json!([{"group": "gateway.networking.k8s.io", "kind": "TCPRoute", "name": "b"}]);
    let policy = json!({"targetRefs": target, "affinity": {"type": "ClientIP"}});
    world.create(
        json!({"kind": "BackendTrafficPolicy", "metadata": {"name": "b", "namespace": "default"}, "spec": policy}),
    );
    let mut spec = more;
    (spec["target"], spec["affinity"]) = (json!({"endpoint": {"ip": "10.0.0.3", "port": 80}}), json!("Keep"));
    world.create(drain("d", spec));
    world
}

/// Whether the plan and the pins let the endpoint keep its clients; they must agree.
fn keeps_clients(world: &World) -> bool {
    let plan = compile_small(&world.state, None);
    let pool = &plan.listeners[1].service.routes()[0].pool;
    let entry = pool.entry(address(ENDPOINT)).expect("listed");
    let is_eligible = (world.state.pins().eligible_since(pool.number, address(ENDPOINT))).is_some();
    assert_eq!((pool.is_ready(entry), pool.keeps_clients(entry)), (false, is_eligible));
    is_eligible
}

fn report_clients(world: &mut World, kept_clients: u64) {
    let (name, uid) = ("d".to_owned(), get(world, "d").metadata.uid.clone());
    let (remaining, details) = (
        [(NodeId(1), 0)].into(),
        [(NodeId(1), DrainDetails { idle: 0, kept_clients })].into(),
    );
    world.apply(Command::ReportDrain {
        name,
        uid,
        remaining,
        details,
    });
}

#[test]
fn drain_lasts_until_no_client_is_left() {
    let mut world = keeping(json!({}));
    for (clients, phase) in [(2, DrainPhase::Draining), (0, DrainPhase::Drained)] {
        report_clients(&mut world, clients);
        assert_eq!(
            (get(&world, "d").status.phase, keeps_clients(&world)),
            (phase, clients > 0)
        );
    }
}

#[test]
fn deadline_or_a_second_drain_ends_the_affinity() {
    let mut world = keeping(json!({"deadline": "1m"}));
    let second = of_endpoint("e", "10.0.0.3", 80);
    world.create(second);
    assert!(!keeps_clients(&world));
    world.delete(Kind::Drain, "", "e");
    assert!(keeps_clients(&world));
    world.wait(61);
    world.expire();
    assert!(!keeps_clients(&world));
}
