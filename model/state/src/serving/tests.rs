use guideway_resources::kind::Kind;
use guideway_resources::meta::UnixMillis;
use serde_json::{Value, json};

use super::ChangeEffect;
use crate::command::Command;
use crate::fixture::{World, backend, deletion, gateway, replacement, route, secret, tcp, terminate, tls, tls_route};

fn to(name: &str) -> Value {
    json!([{"group": "guideway.dev", "kind": "Backend", "name": name}])
}

fn serving() -> World {
    let mut world = World::new();
    world.create(backend("b", json!([{"ip": "10.0.0.1", "port": 80}])));
    world.create(gateway("g", json!([tcp("pg", 5432)])));
    world.create(route("r", "g", to("b")));
    world.create(gateway("sni", json!([tls("all", 443, "*.example.com")])));
    world.create(tls_route("any", "sni", &["*.example.com"], to("b")));
    world.create(tls_route("shop", "sni", &["shop.example.com"], to("b")));
    world
}

fn effect(world: &mut World, command: Command) -> ChangeEffect {
    let before = world.state.clone();
    world.apply(command);
    assert_ne!(before.revision(), world.state.revision());
    ChangeEffect::between(&before, &world.state)
}

#[test]
fn losses_name_the_route_and_the_cause() {
    let shadowing = serving().creation(gateway("other", json!([tls("shop", 443, "shop.example.com")])));
    let forward = |kind: &str, name: &str, mode: &str| {
        let target = json!({"group": "gateway.networking.k8s.io", "kind": kind, "name": name});
        serving().creation(json!({
            "apiVersion": "guideway.dev/v1alpha1", "kind": "BackendTrafficPolicy",
            "metadata": {"name": "nat", "namespace": "default"},
            "spec": {"targetRefs": [target], "forwarding": {"mode": mode}},
        }))
    };
    for (command, expected) in [
        (forward("TCPRoute", "r", "NAT"), "a Gateway with its own address"),
        (forward("TLSRoute", "shop", "NAT"), "a Gateway with its own address"),
        (
            forward("TLSRoute", "shop", "DirectReturn"),
            "cannot serve a TLS or QUIC listener",
        ),
        (
            replacement(gateway("g", json!([tcp("pg", 5433)]))),
            "default/r stops serving TCP port 5432",
        ),
        (replacement(route("r", "g", to("typo"))), "typo"),
        (
            deletion(Kind::Gateway, "default", "g"),
            "default/r stops serving: no listener",
        ),
        (
            deletion(Kind::TlsRoute, "default", "shop"),
            "stops serving shop.example.com on TCP port 443",
        ),
        (shadowing, "default/shop stops serving"),
    ] {
        let losses = effect(&mut serving(), command).losses;
        assert!(
            losses.len() == 1 && losses[0].contains(expected),
            "{expected}: {losses:?}"
        );
    }
}

#[test]
fn harmless_changes_have_no_losses() {
    let renamed = vec![
        deletion(Kind::TcpRoute, "default", "r"),
        serving().creation(route("new", "g", to("b"))),
    ];
    for command in [
        replacement(gateway("g", json!([tcp("renamed", 5432), tcp("more", 5433)]))),
        replacement(backend("b", json!([{"ip": "10.0.0.2", "port": 80}]))),
        replacement(backend("b", json!([{"hostname": "db.example.com", "port": 80}]))),
        Command::Together(renamed),
    ] {
        let effect = effect(&mut serving(), command);
        assert!(effect.losses.is_empty() && !effect.routes.is_empty(), "{effect:?}");
    }
}

#[test]
fn new_route_does_not_affect_its_siblings() {
    let mut world = serving();
    let command = world.creation(tls_route("mail", "sni", &["mail.example.com"], to("b")));
    let routes = effect(&mut world, command).routes;
    assert_eq!(Vec::from_iter(routes.iter().map(|key| &key.name)), ["mail"]);
}

#[test]
fn a_certificate_expires_while_nothing_is_written() {
    let mut world = serving();
    world.create(secret("key"));
    world.create(gateway(
        "edge",
        json!([terminate("mqtt", 8883, "p256.example.com", "key")]),
    ));
    world.create(tls_route("mqtt", "edge", &["p256.example.com"], to("b")));
    let has_expired = |now| {
        let problems = super::problems(&world.state, now).into_values();
        problems.flatten().any(|problem| problem.reason == "CertificateExpired")
    };
    let in_500_years = UnixMillis(500 * 365 * 24 * 3_600_000);
    assert_eq!([world.state.time(), in_500_years].map(has_expired), [false, true]);
}
