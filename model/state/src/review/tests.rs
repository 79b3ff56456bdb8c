//! Tests that reviews match the plan and explain it.

use guideway_resources::kind::Kind;
use serde_json::{Value, json};

use super::*;
use crate::fixture::{
    self, World, backend, deletion, gateway, object, route, service, slice, tcp, tls, tls_route, udp, udp_route,
};
use crate::plan::compile;
use crate::plan::tests::compile_small;

fn name(gateway: &str, listener: &str) -> ReviewListener {
    ReviewListener::Named(ListenerName {
        namespace: "default".to_owned(),
        gateway: gateway.to_owned(),
        listener: listener.to_owned(),
    })
}

fn ask(listener: ReviewListener, client: &str) -> ReviewRequest {
    ReviewRequest {
        listener,
        client: client.parse().expect("an address"),
        sni: None,
        without: Vec::new(),
    }
}

fn to_s() -> Value {
    json!([{"name": "s", "port": 80}])
}

fn world() -> World {
    let mut world = World::new();
    world.create(gateway("g", json!([tcp("pg", 5432), udp("dns", 53), tcp("bare", 99)])));
    world.create(service("s", 80));
    world.create(slice("e", "s", 80, &["10.0.0.1", "10.0.0.2", "10.0.0.3"]));
    let mut json = route("r", "g", to_s());
    json["spec"]["parentRefs"][0]["sectionName"] = json!("pg");
    world.create(json);
    let endpoints = json!([{"ip": "10.0.1.1", "port": 53}, {"ip": "10.0.1.2", "port": 53}]);
    world.create(backend("b", endpoints));
    let refs = json!([{"group": "guideway.dev", "kind": "Backend", "name": "b"}]);
    world.create(udp_route("u", "g", refs));
    world
}

#[test]
fn review_matches_plan_selection() {
    let world = world();
    let plan = compile_small(&world.state, None);
    let listener = plan
        .listeners
        .iter()
        .find(|listener| listener.socket.port == 5432)
        .expect("served");
    let (socket, pool) = (listener.socket, &listener.service.routes()[0].pool);
    for port in 1..200 {
        let request = ask(name("g", "pg"), &format!("192.0.2.7:{port}"));
        let review = review(&world.state, &plan, &request);
        let hash = pool.flow_key(socket, request.client).hash(plan.seed);
        let chosen = pool.choose(KeyKind::Relayed, hash, None).expect("an endpoint");
        let Entry::Endpoint { address, .. } = &pool.entries[usize::from(chosen.entry)] else {
            panic!("an endpoint");
        };
        assert_eq!((review.endpoint, review.why), (Some(*address), Some(Why::Table)));
        assert_eq!(review.row, u64::try_from(pool.table.row(hash)).ok());
    }
}

#[test]
fn steps_have_expected_text() {
    let world = world();
    let plan = compile(&world.state, None);
    let found = review(&world.state, &plan, &ask(name("g", "pg"), "[::ffff:192.0.2.7]:50000"));
    let endpoint = found.endpoint.expect("an endpoint");
    let row = found.row.expect("a row");
    let generation = plan.generation;
    assert_eq!(found.steps[..5], [
        "listener \"pg\" of Gateway default/g listens on TCP port 5432".to_owned(),
        "TCPRoute default/r carries all of its traffic".to_owned(),
        "the route has no client affinity, so the client's address and port, 192.0.2.7:50000, select the endpoint of each connection".to_owned(),
        format!("row {row} of 65537 in the table of generation {generation} selects {endpoint} of Service/default/s"),
        format!("so it goes to {endpoint} of Service/default/s: the active table selects it"),
    ]);
    assert!(found.steps[5].starts_with("if a node cannot connect there, it redispatches to 10.0.0."));
    assert_eq!(found.route.as_deref(), Some("default/r"));

    // Select the listener by port, for a UDP flow.
    let port = ReviewListener::Port {
        protocol: Protocol::Udp,
        port: 53,
    };
    let found = review(&world.state, &plan, &ask(port, "192.0.2.7:50000"));
    assert_eq!(found.steps[1], "UDPRoute default/u carries all of its traffic");
    assert_eq!(found.steps[3], "it has no pin");
    let json = serde_json::to_value(&found).expect("JSON");
    assert_eq!(json["why"], "table");
}

#[test]
fn refusals_are_explained() {
    let mut world = world();
    let plan = compile_small(&world.state, None);
    let last = |world: &World, plan: &Plan, listener: ReviewListener| {
        let found = review(&world.state, plan, &ask(listener, "192.0.2.7:1"));
        assert_eq!((found.endpoint, found.why), (None, None));
        found.steps.last().cloned().expect("a step")
    };
    let unknown = last(&world, &plan, name("g", "web"));
    assert_eq!(
        unknown,
        "listener \"web\" of Gateway default/g is not served: there is nothing to connect to"
    );
    let closed = ReviewListener::Port {
        protocol: Protocol::Tcp,
        port: 1,
    };
    assert_eq!(
        last(&world, &plan, closed),
        "TCP port 1 is not served: there is nothing to connect to"
    );
    let bare = last(&world, &plan, name("g", "bare"));
    assert_eq!(bare, "no route is attached to it: the session is closed");
    world.replace(slice("e", "s", 80, &[]));
    let plan = compile_small(&world.state, None);
    let refused = last(&world, &plan, name("g", "pg"));
    assert!(refused.starts_with("so it is refused: "), "{refused}");
}

#[test]
fn sni_matching_follows_the_plan() {
    let mut world = World::new();
    world.create(gateway(
        "g",
        json!([tls("wide", 443, "*.test"), tls("narrow", 443, "a.test")]),
    ));
    world.create(service("s", 80));
    world.create(slice("e", "s", 80, &["10.0.0.1"]));
    let mut json = tls_route("r", "g", &["*.b.test"], to_s());
    json["spec"]["parentRefs"][0]["sectionName"] = json!("wide");
    world.create(json);
    let plan = compile_small(&world.state, None);
    let ask = |sni: Option<&str>| {
        let request = ReviewRequest {
            sni: sni.map(str::to_owned),
            ..ask(name("g", "wide"), "192.0.2.7:1")
        };
        review(&world.state, &plan, &request)
    };
    let found = ask(Some("X.b.test"));
    assert!(found.endpoint.is_some());
    assert_eq!(
        found.steps[..2],
        [
            "on TCP port 443, server name \"X.b.test\" matches listener \"wide\" of Gateway default/g, which serves *.test",
            "TLSRoute default/r carries *.b.test there, the most specific match",
        ]
    );
    let elsewhere = ask(Some("a.test"));
    assert_eq!(elsewhere.listener.expect("a listener").listener, "narrow");
    assert!(elsewhere.steps[1].contains("so it does not reach listener \"wide\""));
    assert!(elsewhere.steps[2].contains("less specific listeners are not tried"));
    assert!(ask(None).steps[0].contains("matches a ClientHello without server name, only a.test, *.test"));
    assert!(ask(Some("c.test")).steps[1].starts_with("no route of that listener matches it"));
}

#[test]
fn shared_port_hides_other_namespaces() {
    let mut world = World::new();
    for (namespace, hostname) in [("shop", "shop.test"), ("bank", "bank.test")] {
        world.create(fixture::namespace(namespace, json!({})));
        let listeners = json!([tls("sni", 443, hostname)]);
        let route = tls_route("r", "g", &[hostname], to_s());
        for mut object in [
            gateway("g", listeners),
            service("s", 80),
            slice("e", "s", 80, &["10.0.0.1"]),
            route,
        ] {
            object["metadata"]["namespace"] = json!(namespace);
            world.create(object);
        }
    }
    let plan = compile_small(&world.state, None);
    let listener = ListenerName {
        namespace: "shop".to_owned(),
        gateway: "g".to_owned(),
        listener: "sni".to_owned(),
    };
    let ask = |sni: &str, sees: &dyn Fn(&str) -> bool| {
        let request = ReviewRequest {
            sni: Some(sni.to_owned()),
            ..ask(ReviewListener::Named(listener.clone()), "192.0.2.7:1")
        };
        review_for(&world.state, &plan, &request, sees)
    };
    let own = |namespace: &str| namespace == "shop";
    assert!(ask("shop.test", &own).endpoint.is_some());
    let unknown = ask("other.test", &own).steps;
    assert!(
        unknown[0].ends_with("only shop.test: the connection is closed"),
        "{unknown:?}"
    );
    let hidden = ask("bank.test", &own);
    let text = serde_json::to_string(&hidden)
        .expect("JSON")
        .replace("\\\"bank.test\\\"", "");
    assert!(!text.contains("bank") && !text.contains("10.0.0.1"), "{text}");
    assert!(ask("bank.test", &|_| true).endpoint.is_some());
    assert!(ask("other.test", &|_| true).steps[0].contains("bank.test"));
}

#[test]
fn review_simulates_removal_and_drain() {
    let mut world = world();
    let plan = compile_small(&world.state, None);
    let mut request = ask(name("g", "pg"), "192.0.2.7:1");
    let first = review(&world.state, &plan, &request).endpoint.expect("an endpoint");
    request.without = vec![first];
    let second = review(&world.state, &plan, &request);
    assert_eq!(second.why, Some(Why::Table));
    assert_ne!(second.endpoint, Some(first));
    assert!(second.steps.contains(&format!("assumed to be removed: {first}")));
    request.without.extend(second.endpoint);
    let third = review(&world.state, &plan, &request);
    request.without.extend(third.endpoint);
    assert_eq!(review(&world.state, &plan, &request).endpoint, None);

    // A dry run of a Drain gives the future table without the endpoint.
    request.without.clear();
    let target = json!({"endpoint": {"ip": first.ip(), "port": first.port()}});
    let drain = json!({"kind": "Drain", "metadata": {"name": "d"}, "spec": {"target": target}});
    let after = world.state.foresee_object(object(drain.clone())).expect("allowed");
    assert!(world.state.drains().next().is_none());
    let later = compile_small(&after, Some(&plan));
    let found = review(&after, &later, &request);
    assert_eq!(found.why, Some(Why::Table));
    assert_ne!(found.endpoint, Some(first));
    world.create(drain);
    let refused = world.state.foresee_object(object(json!({
        "kind": "Drain", "metadata": {"name": "d"},
        "spec": {"target": {"node": {"name": "a"}}},
    })));
    assert!(refused.is_err(), "its target may not change");
    let gone = deletion(Kind::Service, "default", "s");
    let after = world.state.foresee(gone).expect("allowed");
    let found = review(&after, &compile_small(&after, None), &request);
    assert_eq!(found.endpoint, None);
    assert!(
        found.steps.iter().any(|step| step.contains("there is no such Service")),
        "{:?}",
        found.steps
    );
}

#[test]
fn predicted_removal_matches_actual_removal() {
    let world = world();
    let plan = compile_small(&world.state, None);
    let mut later = world.clone();
    later.replace(slice("e", "s", 80, &["10.0.0.1", "10.0.0.3"]));
    let after = compile_small(&later.state, Some(&plan));
    let mut moved = 0;
    for port in 1..100 {
        let mut request = ask(name("g", "pg"), &format!("192.0.2.7:{port}"));
        let found = review(&later.state, &after, &request);
        let before = review(&world.state, &plan, &request);
        request.without = vec!["10.0.0.2:80".parse().expect("an address")];
        let predicted = review(&world.state, &plan, &request);
        assert_eq!((predicted.endpoint, predicted.why), (found.endpoint, found.why));
        moved += u32::from(before.endpoint != found.endpoint);
    }
    assert!(moved > 10, "{moved}");
}

#[test]
fn client_addresses_are_hashed_with_affinity() {
    let mut world = world();
    let target = json!({"group": "", "kind": "Service", "name": "s"});
    let affinity = json!({"type": "ClientIP", "clientIP": {"ipv4PrefixLength": 24, "timeout": "10m"}});
    world.create(json!({"kind": "BackendTrafficPolicy", "metadata": {"name": "p"},
                        "spec": {"targetRefs": [target], "affinity": affinity}}));
    let plan = compile_small(&world.state, None);
    let ask = |client: &str| review(&world.state, &plan, &ask(name("g", "pg"), client));
    let found = ask("192.0.2.7:1");
    assert_eq!(
        found.steps[2],
        "affinity is ClientIP: the first 24 bits of 192.0.2.7 are hashed; the client keeps its endpoint for 600 s after \
         its last session"
    );
    assert_eq!(
        found.steps[3],
        "it has no pin; an affinity entry on the node that accepts the session would take precedence"
    );
    for client in ["192.0.2.9:2", "192.0.2.255:3"] {
        assert_eq!((ask(client).endpoint, ask(client).row), (found.endpoint, found.row));
    }
}

#[test]
fn forwarded_session_stays_in_its_address_family() {
    for (mode, families) in [("Proxy", 2), ("NAT", 1)] {
        let mut world = World::new();
        world.create(gateway("g", json!([tcp("pg", 5432)])));
        world.create(backend(
            "b",
            json!([{"ip": "10.0.1.1", "port": 1}, {"ip": "fd00::1", "port": 1}]),
        ));
        let target = json!({"group": "guideway.dev", "kind": "Backend", "name": "b"});
        world.create(route("r", "g", json!([target])));
        world.create(json!({"kind": "BackendTrafficPolicy", "metadata": {"name": "p"},
                            "spec": {"targetRefs": [target], "forwarding": {"mode": mode}}}));
        let plan = compile_small(&world.state, None);
        let endpoint = |port| review(&world.state, &plan, &ask(name("g", "pg"), &format!("192.0.2.7:{port}"))).endpoint;
        let found = std::collections::BTreeSet::from_iter((1..50).map(endpoint));
        assert_eq!(
            (found.len(), found.first()),
            (families, Some(&"10.0.1.1:1".parse().ok())),
            "{mode}"
        );
    }
}
