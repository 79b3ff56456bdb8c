//! Gateways that share an address because their pool has no free one, and restored Gateways.

use guideway_resources::kind::Kind;
use serde_json::{Value, json};

use super::{balanced, held, pool};
use crate::command::Command;
use crate::fixture::{World, deletion, gateway, tcp, tls};
use crate::history::Author;

fn address_of(world: &mut World, name: &str, listeners: Value) -> String {
    world.create(gateway(name, listeners));
    held(world, Kind::Gateway, name).join(",")
}

#[test]
fn gateways_share_once_no_address_is_free() {
    let mut world = World::new();
    world.create(pool("p", json!({"addresses": ["203.0.113.1-203.0.113.2"]})));
    let udp = json!({"name": "main", "protocol": "UDP", "port": 80});
    for (name, listeners, expected) in [
        ("first", json!([tcp("main", 80)]), "203.0.113.1"),
        ("free", json!([tcp("main", 81)]), "203.0.113.2"),
        ("taken", json!([tcp("main", 80)]), "203.0.113.2"),
        ("udp", json!([udp]), "203.0.113.1"),
        ("shop", json!([tls("main", 443, "shop.example.com")]), "203.0.113.1"),
        ("mail", json!([tls("main", 443, "mail.example.com")]), "203.0.113.1"),
        ("wildcard", json!([tls("main", 443, "*.example.com")]), "203.0.113.2"),
        ("waiting", json!([tcp("other", 82), tcp("main", 80)]), ""),
    ] {
        assert_eq!(address_of(&mut world, name, listeners), expected, "{name}");
    }
    world.replace(gateway("first", json!([tcp("main", 90)])));
    assert_eq!(held(&world, Kind::Gateway, "waiting"), ["203.0.113.1"]);
    super::check_derived(&world.state, world.state.time());
}

#[test]
fn sharing_respects_services_tenants_and_the_level() {
    let one = |sharing: &str| pool("p", json!({"addresses": ["203.0.113.1"], "sharing": sharing}));
    let mut foreign = gateway("first", json!([tcp("main", 80)]));
    foreign["metadata"]["namespace"] = json!("shop");
    for (mut world, objects, expected) in [
        (World::new(), [one("AllNamespaces"), foreign.clone()], "203.0.113.1"),
        (World::new(), [one("SameNamespace"), foreign.clone()], ""),
        (World::new(), [one("AllNamespaces"), balanced("first", json!({}))], ""),
        (World::at_level(9), [one("AllNamespaces"), foreign.clone()], ""),
    ] {
        world.create(json!({"kind": "Namespace", "metadata": {"name": "shop"}}));
        for object in objects {
            world.create(object);
        }
        assert_eq!(address_of(&mut world, "second", json!([tcp("main", 81)])), expected);
    }
}

#[test]
fn restored_gateway_gets_its_address_if_its_ports_are_free() {
    for (port_of_successor, expected) in [(81, "203.0.113.1"), (80, "203.0.113.2")] {
        let mut world = World::new();
        world.create(pool("p", json!({"addresses": ["203.0.113.1-203.0.113.3"]})));
        assert_eq!(address_of(&mut world, "db", json!([tcp("main", 80)])), "203.0.113.1");
        world.apply(Command::Authored {
            author: Author {
                user: "admin".to_owned(),
                impersonator: None,
            },
            rollback_to: None,
            command: Box::new(deletion(Kind::Gateway, "default", "db")),
        });
        let successor = address_of(&mut world, "web", json!([tcp("main", port_of_successor)]));
        assert_eq!(successor, "203.0.113.1");
        assert_eq!(address_of(&mut world, "db", json!([tcp("main", 80)])), expected);
    }
}

#[test]
fn undoing_an_edit_of_the_addresses_restores_the_assigned_one() {
    for edited in ["203.0.113.3", "198.51.100.1"] {
        let mut world = World::new();
        world.create(pool("p", json!({"addresses": ["203.0.113.1-203.0.113.3"]})));
        address_of(&mut world, "first", json!([tcp("main", 80)]));
        assert_eq!(address_of(&mut world, "db", json!([tcp("main", 80)])), "203.0.113.2");
        world.apply(deletion(Kind::Gateway, "default", "first"));
        for addresses in [json!([{"value": edited}]), json!([])] {
            let mut db = gateway("db", json!([tcp("main", 80)]));
            db["spec"]["addresses"] = addresses;
            world.apply(Command::Authored {
                author: Author {
                    user: "admin".to_owned(),
                    impersonator: None,
                },
                rollback_to: None,
                command: Box::new(crate::fixture::replacement(db)),
            });
        }
        assert_eq!(held(&world, Kind::Gateway, "db"), ["203.0.113.2"], "after {edited}");
    }
}
