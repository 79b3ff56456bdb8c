//! Tests how reported findings become conditions.

use std::collections::BTreeMap;

use guideway_plan::diagnosis::{Cause, Finding, Subject};
use guideway_plan::node::{Incarnation, NodeId};
use guideway_plan::plan::ListenerName;
use guideway_resources::kind::Kind;
use guideway_resources::meta::ConditionStatus;
use serde_json::json;

use crate::command::Command;
use crate::fixture::{World, backend, busy, condition, gateway, key, refused, route, socket, tcp, tls, udp_route};
use crate::outcome::{Outcome, Refusal};
use crate::state::{Happening, State};

const HEALTHY: &str = "guideway.dev/Healthy";

fn world() -> World {
    let mut world = World::new();
    world.add_node("b");
    world.create(gateway("g", json!([tcp("pg", 5432), tcp("web", 80)])));
    world.create(backend("b", json!([{"ip": "10.0.0.1", "port": 80}])));
    world.create(attached("r", "pg"));
    world.create(attached("other", "web"));
    world
}

fn attached(name: &str, listener: &str) -> serde_json::Value {
    let mut route = route(
        name,
        "g",
        json!([{"group": "guideway.dev", "kind": "Backend", "name": "b"}]),
    );
    route["spec"]["parentRefs"][0]["sectionName"] = json!(listener);
    route
}

fn subject(listener: &str, route: &str) -> Subject {
    Subject {
        listener: ListenerName::of(&key(Kind::Gateway, "default", "g"), listener),
        route: route.to_owned(),
    }
}

fn finding(cause: Cause) -> Finding {
    Finding {
        cause,
        seen: 3,
        of: 4,
        seconds: 10,
        endpoint: Some(([10, 0, 0, 1], 80).into()),
        detail: None,
    }
}

fn report(world: &mut World, node: u64, subject: Subject, causes: &[Cause]) -> Outcome {
    world.apply(Command::ReportFindings {
        node: NodeId(node),
        incarnation: Incarnation(1),
        findings: vec![(subject, causes.iter().map(|cause| finding(*cause)).collect())],
    })
}

fn reason(world: &World, route: &str) -> String {
    condition(&world.parent(route).conditions, HEALTHY).reason.clone()
}

fn gateway_reason(world: &World) -> String {
    condition(&world.gateway("g").status.conditions, HEALTHY).reason.clone()
}

#[test]
fn finding_sets_and_clears_healthy_condition() {
    let mut world = world();
    assert_eq!(
        (reason(&world, "r"), gateway_reason(&world)),
        ("Healthy".to_owned(), "Healthy".to_owned())
    );
    let own = subject("pg", "default/r");
    assert_eq!(
        report(&mut world, 2, own.clone(), &[Cause::ConnectTimeout]),
        Outcome::Done
    );
    let healthy = condition(&world.parent("r").conditions, HEALTHY).clone();
    assert_eq!(
        (healthy.status, healthy.reason.as_str()),
        (ConditionStatus::False, "ConnectTimeout")
    );
    for value in ["node \"b\"", "\"pg\"", "3 of 4", "10 s", "10.0.0.1:80", "firewall"] {
        assert!(healthy.message.contains(value), "no {value:?} in {}", healthy.message);
    }
    assert_eq!(gateway_reason(&world), "ConnectTimeout");
    assert_eq!(
        reason(&world, "other"),
        "Healthy",
        "the finding is for another listener"
    );

    // The highest-priority cause is the reason, and the message includes other nodes' findings.
    report(
        &mut world,
        1,
        own.clone(),
        &[Cause::EndpointSilent, Cause::ConnectRefused],
    );
    let healthy = condition(&world.parent("r").conditions, HEALTHY).clone();
    assert_eq!(healthy.reason, "ConnectRefused");
    for value in ["node \"a\"", "node \"b\"", "ss -ltn", "firewall"] {
        assert!(healthy.message.contains(value), "no {value:?} in {}", healthy.message);
    }
    report(&mut world, 1, own.clone(), &[]);
    assert_eq!(reason(&world, "r"), "ConnectTimeout");
    report(&mut world, 2, own, &[]);
    assert_eq!(
        (reason(&world, "r"), gateway_reason(&world)),
        ("Healthy".to_owned(), "Healthy".to_owned())
    );

    let events = world.state.events().filter_map(|event| match &event.what {
        Happening::Found(sighting) => Some((sighting.finding.cause, "found", sighting.about.clone())),
        Happening::Over(sighting) => Some((sighting.finding.cause, "over", sighting.about.clone())),
        Happening::NodeLive { .. } | Happening::NodeLost { .. } | Happening::Activated { .. } => None,
        other => panic!("unexpected event: {other:?}"),
    });
    let about = key(Kind::TcpRoute, "default", "r");
    let expected = [
        (Cause::ConnectTimeout, "found"),
        (Cause::ConnectRefused, "found"),
        (Cause::EndpointSilent, "found"),
        (Cause::ConnectRefused, "over"),
        (Cause::EndpointSilent, "over"),
        (Cause::ConnectTimeout, "over"),
    ];
    let expected: Vec<_> = expected
        .into_iter()
        .map(|(cause, phase)| (cause, phase, about.clone()))
        .collect();
    assert_eq!(events.collect::<Vec<_>>(), expected);
}

#[test]
fn unrouted_findings_appear_on_all_port_routes() {
    let mut world = world();
    report(&mut world, 1, subject("*:80", ""), &[Cause::NoServerName]);
    assert_eq!(
        (reason(&world, "other").as_str(), reason(&world, "r").as_str()),
        ("NoServerName", "Healthy")
    );
    assert_eq!(gateway_reason(&world), "NoServerName");
}

#[test]
fn only_live_incarnations_findings_count() {
    let mut world = world();
    let own = || subject("pg", "default/r");
    report(&mut world, 2, own(), &[Cause::ConnectTimeout]);
    assert_eq!(world.node_down(2, 1), Outcome::Done);
    assert_eq!(
        (reason(&world, "r").as_str(), gateway_reason(&world).as_str()),
        ("Healthy", "Healthy")
    );
    world.node_up(2, 1, "b");
    assert_eq!(reason(&world, "r"), "ConnectTimeout", "findings survive a partition");
    world.node_up(2, 2, "b");
    assert_eq!(reason(&world, "r"), "Healthy", "a restart clears findings");
    let refusal = refused(report(&mut world, 2, own(), &[Cause::ConnectTimeout]));
    assert_eq!(refusal, Refusal::StaleIncarnation(NodeId(2)));

    report(&mut world, 1, own(), &[Cause::ConnectTimeout]);
    assert_eq!(world.apply(Command::RemoveNode { node: NodeId(1) }), Outcome::Done);
    assert_eq!(reason(&world, "r"), "Healthy");
}

#[test]
fn report_contains_only_recordable_changes() {
    let mut world = world();
    let (own, strange) = (
        subject("pg", "default/r"),
        Subject {
            listener: ListenerName::of(&key(Kind::Gateway, "default", "strange"), "*:80"),
            route: String::new(),
        },
    );
    let found = BTreeMap::from([
        (own.clone(), vec![finding(Cause::ConnectTimeout)]),
        (strange.clone(), vec![finding(Cause::NoServerName)]),
    ]);
    let (node, incarnation) = (NodeId(1), Incarnation(1));
    let difference = world.state.findings_report(node, incarnation, &found);
    assert_eq!(difference, [(own.clone(), vec![finding(Cause::ConnectTimeout)])]);
    let revision = world.state.revision();
    let all: Vec<_> = found.clone().into_iter().collect();
    let outcome = world.apply(Command::ReportFindings {
        node,
        incarnation,
        findings: all,
    });
    assert_eq!(outcome, Outcome::Done);
    assert!(world.state.revision() > revision);
    assert_eq!(world.state.findings_report(node, incarnation, &found), []);
    assert_eq!(world.state.findings_report(node, Incarnation(9), &found), []);
    let gone = world.state.findings_report(node, incarnation, &BTreeMap::new());
    assert_eq!(gone, [(own, Vec::new())]);
}

#[test]
fn shared_port_findings_reach_every_gateway() {
    let mut world = world();
    for (name, host) in [("h", "h.test"), ("i", "i.test"), ("elsewhere", "h.test")] {
        let mut gateway = gateway(name, json!([tls("tls", 443, host)]));
        if name == "elsewhere" {
            gateway["spec"]["addresses"] = json!([{"value": "10.0.0.9"}]);
        }
        world.create(gateway);
    }
    let subject = |gateway: &str| Subject {
        listener: ListenerName::of(&key(Kind::Gateway, "default", gateway), &ListenerName::of_port(443)),
        route: String::new(),
    };
    let findings = || vec![finding(Cause::NoServerName)];
    let found = BTreeMap::from([(subject(ListenerName::SHARED), findings())]);
    let (node, incarnation) = (NodeId(1), Incarnation(1));
    let report = world.state.findings_report(node, incarnation, &found);
    assert_eq!(report, ["h", "i"].map(|gateway| (subject(gateway), findings())));
    let outcome = world.apply(Command::ReportFindings {
        node,
        incarnation,
        findings: report,
    });
    assert_eq!(outcome, Outcome::Done);
    for name in ["h", "i"] {
        let conditions = world.gateway(name).status.conditions.clone();
        assert_eq!(condition(&conditions, HEALTHY).reason, "NoServerName", "{name}");
    }
    assert_eq!(world.state.findings_report(node, incarnation, &found), []);
}

#[test]
fn findings_are_bounded() {
    let mut world = world();
    let numbered = |number: usize| (subject(&format!("l{number}"), ""), vec![finding(Cause::NoRoute)]);
    let found: BTreeMap<_, _> = (0..State::FINDINGS_KEPT + 5).map(numbered).collect();
    let (node, incarnation) = (NodeId(1), Incarnation(1));
    assert_eq!(
        world.state.findings_report(node, incarnation, &found).len(),
        State::FINDINGS_KEPT
    );
    let report = |findings: &[(Subject, Vec<Finding>)]| Command::ReportFindings {
        node,
        incarnation,
        findings: findings.to_vec(),
    };
    let all: Vec<_> = found.clone().into_iter().collect();
    let (most, too_many) = (State::FINDINGS_AT_ONCE, State::FINDINGS_AT_ONCE + 1);
    let refusal = refused(world.apply(report(&all[..too_many])));
    assert!(matches!(refusal, Refusal::TooMany { limit, .. } if limit == most as u64));
    for findings in all.chunks(most) {
        world.apply(report(findings));
    }
    let kept = |world: &World| world.state.node(node).map(|record| record.findings.len());
    assert_eq!(kept(&world), Some(State::FINDINGS_KEPT));
    assert_eq!(world.state.findings_report(node, incarnation, &found), []);
}

#[test]
fn configuration_problems_show_without_traffic() {
    let mut world = world();
    world.report(2, socket(5432), Some(busy("192.0.2.1:5432")));
    assert_eq!(
        (reason(&world, "r").as_str(), reason(&world, "other").as_str()),
        ("PortNotBound", "Healthy")
    );
    assert_eq!(gateway_reason(&world), "PortNotBound");
    assert_eq!(world.node_down(2, 1), Outcome::Done);
    assert_eq!(
        (reason(&world, "r").as_str(), gateway_reason(&world).as_str()),
        ("Healthy", "Healthy")
    );

    world.replace(backend("b", json!([{"ip": "10.0.0.1", "port": 80, "weight": 0}])));
    assert_eq!(reason(&world, "r"), "NoEndpoints");
    world.replace(backend("b", json!([{"ip": "10.0.0.1", "port": 80}])));
    assert_eq!(reason(&world, "r"), "Healthy");
    world.delete(Kind::Backend, "default", "b");
    assert_eq!(reason(&world, "r"), "NoEndpoints");

    world.create(udp_route("u", "g", json!([])));
    assert_eq!(reason(&world, "u"), "UnsupportedKind");
    let mut lost = attached("lost", "nowhere");
    lost["spec"]["rules"][0]["backendRefs"] = json!([{"name": "s", "port": 1}]);
    world.create(lost);
    assert_eq!(reason(&world, "lost"), "NotAttached");
    let mut odd = attached("odd", "pg");
    odd["spec"]["rules"][0]["backendRefs"] = json!([{"group": "example.com", "kind": "Bucket", "name": "s"}]);
    world.create(odd);
    assert_eq!(reason(&world, "odd"), "UnsupportedKind");
}

#[test]
fn findings_survive_snapshot() {
    let mut world = world();
    report(&mut world, 2, subject("pg", "default/r"), &[Cause::ConnectTimeout]);
    let records: Vec<Vec<u8>> = world.state.snapshot_records().collect();
    let read = State::from_snapshot_records(records.iter().map(Vec::as_slice)).expect("valid snapshot");
    let findings = |state: &State| state.node(NodeId(2)).map(|record| record.findings.clone());
    assert_eq!(findings(&read), findings(&world.state));
    assert_eq!(findings(&read).map(|findings| findings.len()), Some(1));
    world.state = read;
    report(&mut world, 2, subject("pg", "default/r"), &[]);
    assert_eq!(reason(&world, "r"), "Healthy");
}

#[test]
fn forwarding_loop_has_priority() {
    let mut world = world();
    let causes = [Cause::NoEndpoints, Cause::ForwardingLoop];
    report(&mut world, 1, subject("pg", "default/r"), &causes);
    assert_eq!(reason(&world, "r"), "ForwardingLoop");
}
