//! The preview of finalizing names the routes that begin to follow the nodes' firewalls.

use guideway_resources::level;
use serde_json::{Value, json};

use crate::fixture::{World, backend, gateway, route, tcp};
use crate::level_changes::level_changes;

fn policy(kind: &str, target: &str, mut spec: Value) -> Value {
    spec["targetRefs"] = json!([{"group": "gateway.networking.k8s.io", "kind": target, "name": "db"}]);
    json!({"kind": kind, "metadata": {"name": "db"}, "spec": spec})
}

#[test]
fn only_a_route_in_mode_auto_with_an_acl_changes() {
    let mut world = World::at_level(level::FIREWALL_BESIDE_ACL - 1);
    world.create(
        json!({"kind": "IPAddressPool", "metadata": {"name": "public"}, "spec": {"addresses": ["192.0.2.100"]}}),
    );
    world.create(gateway("db", json!([tcp("pg", 5432)])));
    world.create(backend("db", json!([{"ip": "10.0.0.1", "port": 5432}])));
    world.create(route(
        "db",
        "db",
        json!([{"group": "guideway.dev", "kind": "Backend", "name": "db"}]),
    ));
    let mode = |mode: &str| {
        policy(
            "BackendTrafficPolicy",
            "TCPRoute",
            json!({"forwarding": {"mode": mode}}),
        )
    };
    let changed = |world: &World| {
        let changes = level_changes(&world.state, level::FIREWALL_BESIDE_ACL).into_iter();
        Vec::from_iter(changes.map(|change| change.to_string()))
    };
    world.create(mode("Auto"));
    assert_eq!(changed(&world), [""; 0]);
    let acl = json!({"rules": [{"action": "Allow", "principal": {"clientCIDRs": ["0.0.0.0/0"]}}]});
    world.create(policy("ClientTrafficPolicy", "Gateway", json!({"authorization": acl})));
    assert_eq!(
        changed(&world),
        [
            "TCPRoute default/db: the nodes' firewalls begin to apply beside its ACL\n  To keep today's behaviour, open port 5432 for its \
          clients in every node's firewall, or set its forwarding mode to NAT, as with `guideway expose NAME --forwarding NAT`."
        ]
    );
    world.replace(mode("NAT"));
    assert_eq!(changed(&world), [""; 0]);
}
