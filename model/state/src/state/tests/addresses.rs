//! Allocation of floating addresses, and the objects that are generated for Services.

mod sharing;

use guideway_plan::floating::{AddressReport, HookReport, Ownership};
use guideway_plan::node::{Incarnation, NodeId};
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::object::Object;
use guideway_resources::resource::{HookState, MoveReason, PlacementStatus};
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use super::oracle::{check_derived, restored};
use crate::command::Command;
use crate::fixture::{World, condition, deletion, gateway, key, namespace, refused, replacement, service, tcp};
use crate::state::State;

fn pool(name: &str, spec: Value) -> Value {
    json!({"kind": "IPAddressPool", "metadata": {"name": name}, "spec": spec})
}

fn gateway_at(name: &str, addresses: Value) -> Value {
    let mut gateway = gateway(name, json!([tcp("main", 80)]));
    gateway["spec"]["addresses"] = addresses;
    gateway
}

fn balanced(name: &str, fields: Value) -> Value {
    let mut service = service(name, 80);
    service["spec"]["type"] = json!("LoadBalancer");
    for (field, value) in fields.as_object().into_iter().flatten() {
        service["spec"][field] = value.clone();
    }
    service
}

fn held(world: &World, kind: Kind, name: &str) -> Vec<String> {
    let addresses = world.state.addresses_of_user(&key(kind, "default", name));
    addresses.map(|address| address.to_string()).collect()
}

fn seen_owner(by: u64, address: &str, owner: Option<(u64, u32)>) -> Command {
    let owner = owner.map(|(node, epoch)| Ownership {
        node: NodeId(node),
        epoch,
        reason: MoveReason::OwnerLost,
    });
    Command::ReportAddresses {
        node: NodeId(by),
        incarnation: Incarnation(1),
        reports: vec![(
            address.parse().expect("an address"),
            Some(AddressReport {
                owner,
                ..AddressReport::default()
            }),
        )],
    }
}

#[test]
fn new_pool_adopts_only_named_addresses() {
    let mut world = World::new();
    world.create(gateway_at("plain", json!([])));
    world.create(gateway_at("open", json!([{"type": "IPAddress"}])));
    world.create(gateway_at("any", json!([{"type": "NamedAddress", "value": "p"}])));
    world.create(gateway_at("named", json!([{"value": "203.0.113.1"}])));
    world.create(pool("p", json!({"addresses": ["203.0.113.1-203.0.113.3"]})));
    world.create(gateway_at("new", json!([])));
    let found = ["plain", "open", "any", "named", "new"].map(|name| held(&world, Kind::Gateway, name).join(","));
    assert_eq!(found, ["", "", "203.0.113.2", "203.0.113.1", "203.0.113.3"]);

    world.delete(Kind::Gateway, "default", "named");
    for addresses in [
        json!([{"type": "IPAddress"}]),
        json!([{"value": "203.0.113.3"}]),
        json!([]),
    ] {
        world.replace(gateway_at("new", addresses));
        assert_eq!(held(&world, Kind::Gateway, "new"), ["203.0.113.3"]);
    }
}

#[test]
fn pools_assign_by_priority() {
    let mut world = World::new();
    world.create(pool("a", json!({"addresses": ["203.0.113.1"]})));
    world.create(pool("b", json!({"addresses": ["203.0.113.2"], "priority": 20})));
    world.create(pool("c", json!({"addresses": ["203.0.113.3"], "priority": 10})));
    for (name, expected) in [("x", "203.0.113.3"), ("y", "203.0.113.2"), ("z", "203.0.113.1")] {
        world.create(balanced(name, json!({})));
        assert_eq!(held(&world, Kind::Service, name), [expected]);
    }
}

fn annotated(name: &str, port: u16, annotations: Value) -> Value {
    let mut service = balanced(name, json!({"ports": [{"port": port}]}));
    service["metadata"]["annotations"] = annotations;
    service
}

#[test]
fn metallb_annotations_select_addresses() {
    let mut world = World::new();
    world.create(pool("p", json!({"addresses": ["203.0.113.1-203.0.113.9"]})));
    world.create(pool(
        "q",
        json!({"addresses": ["198.51.100.1-198.51.100.9"], "autoAssign": false}),
    ));
    let shared = |key: &str| json!({"metallb.io/allow-shared-ip": key});
    for (name, port, annotations, expected) in [
        (
            "exact",
            80,
            json!({"metallb.io/loadBalancerIPs": " 203.0.113.7 "}),
            "203.0.113.7",
        ),
        (
            "pooled",
            80,
            json!({"metallb.universe.tf/address-pool": "q"}),
            "198.51.100.1",
        ),
        ("first", 80, shared("a"), "203.0.113.1"),
        ("other-port", 81, shared("a"), "203.0.113.1"),
        ("same-port", 80, shared("a"), "203.0.113.2"),
        ("other-key", 82, shared("b"), "203.0.113.3"),
        ("malformed", 80, json!({"metallb.io/loadBalancerIPs": "203.0.113"}), ""),
        (
            "two-ipv4",
            80,
            json!({"metallb.io/loadBalancerIPs": "203.0.113.8,203.0.113.9"}),
            "",
        ),
    ] {
        world.create(annotated(name, port, annotations));
        assert_eq!(held(&world, Kind::Service, name).join(","), expected, "{name}");
    }
}

#[test]
fn previous_address_is_reclaimed_if_free() {
    let mut world = World::new();
    let previous = json!({"guideway.dev/previous-addresses": "203.0.113.1"});
    world.create(annotated("a-new", 80, json!({})));
    world.create(annotated("returning", 80, previous.clone()));
    world.create(pool("p", json!({"addresses": ["203.0.113.1-203.0.113.9"]})));
    world.create(annotated("late", 81, previous));
    let found = ["a-new", "returning", "late"].map(|name| held(&world, Kind::Service, name).join(","));
    assert_eq!(found, ["203.0.113.2", "203.0.113.1", "203.0.113.3"]);
}

#[test]
fn namespace_selector_affects_only_new_users() {
    let mut world = World::new();
    let closed = json!({"addresses": ["203.0.113.0/30"], "namespaceSelector": {"matchLabels": {"edge": "yes"}}});
    world.create(gateway_at("old", json!([{"value": "203.0.113.1"}])));
    let creation = world.creation(pool("p", closed.clone()));
    assert!(format!("{:?}", refused(world.apply(creation))).contains("would lose it"));
    world.create(pool("p", json!({"addresses": ["203.0.113.0/30"]})));
    world.replace(pool("p", closed));
    world.create(gateway_at("new", json!([{"value": "203.0.113.2"}])));
    assert_eq!(held(&world, Kind::Gateway, "old"), ["203.0.113.1"]);
    let status = world.gateway("new").status.clone();
    assert!(
        condition(&status.conditions, "Programmed")
            .message
            .contains("namespaceSelector")
    );
    assert!(
        world
            .state
            .index
            .claims_of(&key(Kind::Gateway, "default", "new"))
            .is_empty()
    );
    world.replace(namespace("default", json!({"edge": "yes"})));
    assert_eq!(held(&world, Kind::Gateway, "new"), ["203.0.113.2"]);
}

#[test]
fn upgrade_exposes_only_services_with_class() {
    let mut world = World::at_level(level::OLDEST);
    world.create(balanced("older", json!({})));
    world.create(balanced(
        "classed",
        json!({"loadBalancerClass": "guideway.dev/load-balancer"}),
    ));
    let creation = world.creation(pool("p", json!({"addresses": ["203.0.113.0/29"]})));
    world.apply(Command::Finalize { level: level::CURRENT });
    world.apply(creation);
    world.create(balanced("foreign", json!({"loadBalancerClass": "example.com/other"})));
    world.create(balanced("newer", json!({})));
    world.replace(balanced("older", json!({"sessionAffinity": "ClientIP"})));
    let found = ["older", "classed", "foreign", "newer"].map(|name| held(&world, Kind::Service, name).len());
    assert_eq!(found, [0, 1, 0, 1]);
}

#[test]
fn prefer_dual_stack_takes_each_available_family() {
    let mut world = World::new();
    world.create(pool("p", json!({"addresses": ["2001:db8::/126"]})));
    world.create(balanced("db", json!({"ipFamilyPolicy": "PreferDualStack"})));
    assert_eq!(held(&world, Kind::Service, "db"), ["2001:db8::"]);
    world.replace(pool("p", json!({"addresses": ["2001:db8::/126", "203.0.113.1"]})));
    world.create(balanced("both", json!({"ipFamilyPolicy": "PreferDualStack"})));
    assert_eq!(held(&world, Kind::Service, "both"), ["203.0.113.1", "2001:db8::1"]);
}

#[test]
fn service_waits_on_gateway_name_collision() {
    let mut world = World::new();
    let own = world.create(gateway_at("service-db", json!([{"value": "198.51.100.1"}])));
    world.create(pool("p", json!({"addresses": ["203.0.113.1"]})));
    let Object::Service(service) = world.create(balanced("db", json!({}))) else {
        panic!()
    };
    assert_eq!(
        condition(&service.status.conditions, "guideway.dev/LoadBalancerReady").reason,
        "NotGenerated"
    );
    assert_eq!(world.gateway("service-db").metadata.uid, own.meta().uid);
    assert_eq!(world.state.list(Kind::TcpRoute, None, None).count(), 0);
    world.delete(Kind::Gateway, "default", "service-db");
    assert_eq!(world.listener("service-db", "tcp-80").attached_routes, 1);
}

#[test]
fn highest_epoch_wins_and_move_is_one_shot() {
    let mut world = World::new();
    world.add_node("b");
    world.create(pool(
        "p",
        json!({"addresses": ["203.0.113.1"], "apiAddress": "203.0.113.1"}),
    ));
    world.apply(seen_owner(1, "203.0.113.1", Some((1, 1))));
    world.apply(seen_owner(2, "203.0.113.1", Some((1, 1))));
    world.replace(json!({"kind": "FloatingAddress", "metadata": {"name": "203.0.113.1"}, "spec": {"moveTo": "b"}}));
    let now = |world: &World| {
        let assignment = world.state.address_assignments().remove(0);
        (assignment.owner, assignment.epoch, assignment.move_to)
    };
    assert_eq!(now(&world), (Some(NodeId(1)), 1, Some(NodeId(2))));
    world.apply(seen_owner(2, "203.0.113.1", Some((2, 2))));
    assert_eq!(now(&world), (Some(NodeId(2)), 2, None));
}

/// Two nodes, of which the first owns the only address of a pool with these fields.
fn owned_address(mut spec: Value) -> World {
    let mut world = World::new();
    world.add_node("b");
    (spec["addresses"], spec["apiAddress"]) = (json!(["203.0.113.1"]), json!("203.0.113.1"));
    world.create(pool("p", spec));
    world.apply(seen_owner(1, "203.0.113.1", Some((1, 1))));
    world.apply(seen_owner(2, "203.0.113.1", Some((1, 1))));
    world
}

#[test]
fn placement_orders_nodes_and_moves_once() {
    let mut world = owned_address(json!({"placement": {"preferredNodes": ["b"]}}));
    let placement = PlacementStatus {
        nodes: vec!["b".to_owned()],
        unstable: Vec::new(),
        move_to: Some("b".to_owned()),
    };
    let place = Command::PlaceAddresses {
        placements: vec![([203, 0, 113, 1].into(), placement)],
    };
    let now = |world: &World| {
        let assignment = world.state.address_assignments().remove(0);
        (assignment.placement, assignment.move_to)
    };
    world.apply(place.clone());
    assert_eq!(now(&world), (vec![NodeId(2)], Some(NodeId(2))));
    let by_hand = json!({"kind": "FloatingAddress", "metadata": {"name": "203.0.113.1"}, "spec": {"moveTo": "b"}});
    let refusal = refused(world.apply(replacement(by_hand))).to_string();
    assert!(refusal.contains("decides the owner"), "{refusal}");
    world.apply(seen_owner(2, "203.0.113.1", Some((2, 2))));
    assert_eq!(now(&world), (vec![NodeId(2)], None));

    let mut spec = json!({"addresses": ["203.0.113.1"], "apiAddress": "203.0.113.1"});
    world.replace(pool("p", spec.clone()));
    world.apply(place);
    assert_eq!(now(&world), (Vec::new(), None));
    spec["placement"] = json!({"preferredNodes": ["b", "typo"]});
    let refusal = refused(world.apply(replacement(pool("p", spec)))).to_string();
    assert!(refusal.contains("preferredNodes[1]"), "{refusal}");
}

#[test]
fn hook_epoch_keeps_rising_when_the_address_is_used_again() {
    let hooked = json!({"addresses": ["203.0.113.1"], "announce": "Hook", "hook": "provider"});
    let mut world = World::new();
    world.create(pool("p", hooked.clone()));
    world.create(gateway_at("first", json!([])));
    world.apply(seen_owner(1, "203.0.113.1", Some((1, 7))));
    world.delete(Kind::Gateway, "default", "first");
    world.delete(Kind::IpAddressPool, "", "p");
    assert_eq!(world.state.address_assignments(), []);

    world.state = restored(&world.state);
    world.create(pool("again", hooked));
    world.create(gateway_at("second", json!([])));
    let assignment = world.state.address_assignments().remove(0);
    assert_eq!((assignment.owner, assignment.epoch), (None, 7));
}

#[test]
fn hook_status_follows_the_owner() {
    let mut world = owned_address(json!({"announce": "Hook", "hook": "provider"}));
    let address = [203, 0, 113, 1].into();
    for (routed, failures, state, announced) in [
        (false, 0, HookState::Pending, "Pending"),
        (false, 2, HookState::Failed, "HookFailed"),
        (true, 0, HookState::Succeeded, "Announced"),
        (true, 1, HookState::Failed, "Announced"),
    ] {
        let mut command = seen_owner(1, "203.0.113.1", Some((1, 1)));
        if let Command::ReportAddresses { reports, .. } = &mut command
            && let Some(report) = &mut reports[0].1
        {
            report.hook = Some(HookReport {
                routed,
                failures,
                last_error: (failures > 0).then(|| "exit status 7".to_owned()),
            });
        }
        world.apply(command);
        let status = &world.state.floating_address(address).expect("it is in use").status;
        let hook = status.hook.as_ref().expect("the pool has a hook");
        assert_eq!((hook.state, hook.failures), (state, failures));
        assert_eq!(hook.last_error.is_some(), state != HookState::Pending);
        assert_eq!(condition(&status.conditions, "Announced").reason, announced);
    }
}

#[derive(Clone, Debug)]
enum Step {
    Write(Value),
    Apply(Command),
}

fn step() -> impl Strategy<Value = Step> {
    let address = || select(vec!["203.0.113.1", "203.0.113.2", "203.0.113.3", "2001:db8::1"]);
    let name = || select(vec!["a", "b", "service-a"]);
    let entry = prop_oneof![
        address().prop_map(|address| json!({"value": address})),
        Just(json!({"type": "IPAddress"})),
        name().prop_map(|pool| json!({"type": "NamedAddress", "value": pool})),
    ];
    let spec = (address(), address(), select(vec!["Layer2", "BGP", "None"]), 0..6).prop_map(
        |(one, other, announce, variant)| {
            let mut spec =
                json!({"addresses": if one == other { vec![one] } else { vec![one, other] }, "announce": announce});
            match variant {
                0 => spec["autoAssign"] = json!(false),
                1 => spec["apiAddress"] = json!(one),
                2 => spec["namespaceSelector"] = json!({"matchLabels": {"edge": "yes"}}),
                _ => {}
            }
            spec
        },
    );
    let fields = prop_oneof![
        Just(json!({})),
        Just(json!({"type": "ClusterIP"})),
        Just(json!({"ipFamilyPolicy": "PreferDualStack"})),
        Just(json!({"ports": [{"port": 53, "protocol": "UDP"}], "loadBalancerSourceRanges": ["10.0.0.0/8"]})),
        address().prop_map(|address| json!({"loadBalancerIP": address})),
    ];
    let entries = prop::collection::vec(entry, 0..3).prop_map(|mut entries| {
        entries.dedup();
        json!(entries)
    });
    let node = || (1_u64..=2).prop_map(NodeId);
    let drain = json!({"kind": "Drain", "metadata": {"name": "a"}, "spec": {"target": {"node": {"name": "b"}}}});
    let kinds = vec![
        (Kind::Gateway, "default"),
        (Kind::Service, "default"),
        (Kind::IpAddressPool, ""),
        (Kind::Drain, ""),
    ];
    prop_oneof![
        3 => (name(), spec).prop_map(|(name, spec)| Step::Write(pool(name, spec))),
        3 => (name(), entries).prop_map(|(name, entries)| Step::Write(gateway_at(name, entries))),
        3 => (name(), fields).prop_map(|(name, fields)| Step::Write(balanced(name, fields))),
        1 => select(vec!["yes", "no"]).prop_map(|edge| Step::Write(namespace("default", json!({"edge": edge})))),
        1 => Just(Step::Write(drain)),
        3 => (select(kinds), name()).prop_map(|((kind, namespace), name)| Step::Apply(deletion(kind, namespace, name))),
        3 => (1_u64..=2, address(), prop::option::of((1_u64..=2, 1_u32..4))).prop_map(|(by, address, owner)| Step::Apply(seen_owner(by, address, owner))),
        1 => node().prop_map(|node| Step::Apply(Command::NodeDown { node, incarnation: Incarnation(1) })),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    /// Status, index and plan match a full recomputation, also after a snapshot, and no user waits while an address is
    /// free.
    #[test]
    fn any_sequence_keeps_allocations_consistent(steps in prop::collection::vec(step(), 10..40)) {
        let mut world = World::new();
        world.add_node("b");
        let mut plan = crate::plan::tests::compile_small(&world.state, None);
        for step in steps {
            let command = match step {
                Step::Write(json) if world.state.get(&crate::fixture::object(json.clone()).key()).is_some() => replacement(json),
                Step::Write(json) => world.creation(json),
                Step::Apply(command) => command,
            };
            world.apply(command);
            check_derived(&world.state, world.state.time());
            let records: Vec<Vec<u8>> = world.state.snapshot_records().collect();
            let restored = State::from_snapshot_records(records.iter().map(Vec::as_slice)).expect("a snapshot");
            prop_assert_eq!((&restored.index, &restored.auto_assigned), (&world.state.index, &world.state.auto_assigned));
            plan = crate::plan::tests::compile_small(&world.state, Some(&plan));
            prop_assert_eq!(&plan, &crate::plan::tests::compile_small(&world.state, None));
            for user in world.state.objects.keys() {
                let shortfall = world.state.address_shortfall(user);
                prop_assert!(shortfall.is_none_or(|(_, message)| !message.contains("limit")), "{} could be served", user);
            }
        }
    }
}
