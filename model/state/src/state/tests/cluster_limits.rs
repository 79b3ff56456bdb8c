//! `scope: Cluster` stays out of the log until every node can decode it.

use serde_json::json;

use crate::fixture::World;
use crate::outcome::Refusal;

#[test]
fn cluster_scope_needs_level_8() {
    let mut world = World::at_level(7);
    for (scope, expected) in [
        ("Node", Ok(())),
        ("Cluster", Err(Refusal::LevelTooLow { needed: 8, level: 7 })),
    ] {
        let client = ("ClientTrafficPolicy", "Gateway");
        let backend = ("BackendTrafficPolicy", "TCPRoute");
        for ((kind, target), mut spec) in [
            (
                client,
                json!({"connection": {"connectionLimit": {"value": 1, "scope": scope}}}),
            ),
            (
                client,
                json!({"connection": {"rateLimit": {"client": {"connections": 1}, "scope": scope}}}),
            ),
            (
                backend,
                json!({"circuitBreaker": {"perEndpoint": {"maxConnections": 1}, "scope": scope}}),
            ),
            (
                backend,
                json!({"loadBalancer": {"type": "LeastConnections", "scope": scope}}),
            ),
        ] {
            spec["targetRefs"] = json!([{"group": "gateway.networking.k8s.io", "kind": target, "name": "a"}]);
            let command = world.creation(json!({"kind": kind, "metadata": {"name": "a"}, "spec": spec}));
            assert_eq!(world.state.check_level(&command), expected, "{spec}");
        }
    }
}
