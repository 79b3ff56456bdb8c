//! Bans: their level, limits and scopes.

use guideway_plan::plan::ListenerName;
use guideway_resources::kind::Kind;
use guideway_resources::meta::Timestamp;
use serde_json::{Value, json};

use crate::fixture::{World, key, refused, replacement};
use crate::history::is_recorded;

fn ban(name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "Ban", "metadata": {"name": name}, "spec": spec})
}

fn refusal(world: &mut World, manifest: Value) -> String {
    let command = world.creation(manifest);
    refused(world.apply(command)).to_string()
}

#[test]
fn bans_are_not_revisions() {
    let stored = World::new().create(ban("a", &json!({"cidrs": ["192.0.2.1"]})));
    assert!(!is_recorded(&stored));
}

#[test]
fn a_new_end_must_be_in_the_future() {
    let mut world = World::new();
    let until = Timestamp {
        unix_seconds: world.seconds() + 60,
    };
    let spec = json!({"cidrs": ["192.0.2.1"], "until": until});
    world.create(ban("a", &spec));
    world.wait(120);
    world.replace(ban("a", &spec));
    let message = refusal(&mut world, ban("b", &spec));
    assert!(message.starts_with("Ban b is invalid: spec.until"), "{message}");
}

#[test]
fn entries_are_bounded() {
    let gateways = |count| -> Vec<Value> {
        let names = (0..count).map(|number| json!({"namespace": "default", "name": format!("g{number}")}));
        names.collect()
    };
    let cidrs: Vec<String> = (0..10_000).map(|number| format!("2001:db8::{number:x}")).collect();
    let spec = |count: u32| json!({"cidrs": cidrs, "gateways": gateways(count)});
    let mut world = World::new();
    world.create(ban("a", &spec(16)));
    world.create(ban("b", &spec(9)));
    world.replace(ban("b", &spec(9)));
    let message = refusal(&mut world, ban("c", &json!({"cidrs": ["192.0.2.1"]})));
    assert!(message.contains("250001 entries"), "{message}");
    let message = refused(world.apply(replacement(ban("b", &spec(10))))).to_string();
    assert!(message.contains("260000 entries"), "{message}");
}

#[test]
fn a_gateway_shares_its_bans_with_its_listener_sets() {
    let mut world = World::new();
    let edge = json!([{"namespace": "default", "name": "edge"}]);
    world.create(ban("all", &json!({"cidrs": ["192.0.2.0/24", "192.0.2.0/24", "::/0"]})));
    world.create(ban("one", &json!({"cidrs": ["198.51.100.7"], "gateways": edge})));
    world.create(json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "ListenerSet",
        "metadata": {"namespace": "default", "name": "more"},
        "spec": {"parentRef": {"name": "edge"}, "listeners": [{"name": "a", "port": 80, "protocol": "TCP"}]},
    }));
    let table = world.state.ban_table(|_| true);
    for (kind, name, is_named) in [
        (Kind::Gateway, "edge", true),
        (Kind::ListenerSet, "more", true),
        (Kind::Gateway, "more", false),
        (Kind::ListenerSet, "edge", false),
    ] {
        let listener = ListenerName::of(&key(kind, "default", name), "a");
        let is_banned = |client: &str| table.is_banned(&listener, client.parse().expect(client));
        assert_eq!(is_banned("198.51.100.7"), is_named, "{kind:?} {name}");
        assert!(is_banned("192.0.2.255") && is_banned("::ffff:192.0.2.0") && is_banned("2001:db8::1"));
        assert!(!is_banned("192.0.3.0") && !is_banned("::ffff:198.51.100.8"));
    }
}
