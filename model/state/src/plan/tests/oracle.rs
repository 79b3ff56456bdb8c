//! Checks plans against a naive reference implementation of the specification, which compares every pair of listeners
//! and every name with every pattern.

mod candidates;
mod names;
mod routes;

use std::collections::BTreeSet;

use guideway_plan::node::SocketKey;
use guideway_plan::plan::{ListenerService, Plan, Unmatched};
use guideway_resources::resource::AnyRoute;
use proptest::prelude::*;
use serde_json::json;

use self::candidates::{Candidate, candidates};
use self::names::{best, labels};
use self::routes::{check_pool, serving_route};
use super::compile_small;
use crate::command::Proposal;
use crate::fixture::{World, gateway, preparations, route, secret, stored, terminate, tls_route};
use crate::state::State;
use crate::state::tests::strategies::{Step, compatible_steps, steps};

/// SNI values to look up.
const SERVER_NAMES: [Option<&str>; 8] = [
    None,
    Some("a.test"),
    Some("b.test"),
    Some("A.Test"),
    Some("a.b.test"),
    Some("x.b.test"),
    Some("x.test"),
    Some("test"),
];

fn check(state: &State, plan: &Plan) {
    let all = candidates(state);
    let winners: Vec<&Candidate<'_>> = all
        .iter()
        .filter(|candidate| candidate.sockets().iter().all(|socket| !candidate.loses(socket, &all)))
        .collect();
    let sockets: BTreeSet<SocketKey> = winners.iter().flat_map(|winner| winner.sockets()).collect();
    let served: Vec<SocketKey> = plan.listeners.iter().map(|listener| listener.socket).collect();
    assert_eq!(served, sockets.into_iter().collect::<Vec<_>>());
    for listener in &plan.listeners {
        let here: Vec<&&Candidate<'_>> = winners
            .iter()
            .filter(|winner| winner.sockets().contains(&listener.socket))
            .collect();
        match &listener.service {
            ListenerService::Opaque(opaque) => {
                assert_eq!(here.len(), 1);
                assert_eq!(opaque.name.listener, here[0].listener.name);
                let expected = serving_route(state, here[0], None);
                let found = opaque.route.as_ref();
                let name = |route: &AnyRoute<'_>| (route.metadata.namespace.clone(), route.metadata.name.clone());
                let names = found.map(|found| (found.namespace.clone(), found.name.clone()));
                assert_eq!(names, expected.as_ref().map(name));
                if let Some((found, expected)) = found.zip(expected) {
                    check_pool(state, &expected, &found.pool);
                }
            }
            ListenerService::Tls(port) => {
                let patterns: Vec<Vec<String>> = here
                    .iter()
                    .map(|winner| labels(winner.listener.hostname.as_ref()))
                    .collect();
                for server_name in SERVER_NAMES {
                    let chosen = best(patterns.iter().zip(&here), server_name);
                    let expected = chosen.map(|chosen| (chosen, serving_route(state, chosen, server_name)));
                    match (port.find(server_name), expected) {
                        (Err(Unmatched::Listener), None) => {}
                        (Err(Unmatched::Route(index)), Some((chosen, None))) => {
                            assert_eq!(port.listeners[index].name.listener, chosen.listener.name);
                        }
                        (Ok((found, route)), Some((chosen, Some(expected)))) => {
                            assert_eq!(found.name.listener, chosen.listener.name);
                            let name = (&route.namespace, &route.name);
                            assert_eq!(name, (&expected.metadata.namespace, &expected.metadata.name));
                            check_pool(state, &expected, &route.pool);
                        }
                        (found, expected) => panic!("{server_name:?}: {found:?}, and not {:?}", expected.is_some()),
                    }
                }
            }
        }
    }
}

fn check_all(steps: Vec<Step>) {
    let mut state = State::default();
    let mut time = 1_000_000_000;
    let mut plan = None;
    for (number, step) in steps.into_iter().enumerate() {
        let proposal = step.propose(&state, &mut time);
        state.apply(proposal);
        if number % 8 == 0 {
            let state = activated(&state);
            let next = compile_small(&state, plan.as_ref());
            check(&state, &next);
            plan = Some(next);
        }
    }
    let state = activated(&state);
    check(&state, &compile_small(&state, plan.as_ref()));
}

/// The state after all nodes have acknowledged every pending generation.
fn activated(state: &State) -> State {
    let mut state = state.clone();
    while state.prepared_generation().is_some() {
        for command in preparations(&state) {
            let time = state.time();
            state.apply(Proposal { time, command });
        }
    }
    state
}

#[test]
fn tcp_route_wins_a_tie_with_a_tls_route() {
    let mut world = World::new();
    world.create(secret("site"));
    let listener = terminate("tls", 443, "a.test", "site");
    world.create(gateway("edge", json!([listener])));
    world.create(tls_route(
        "a",
        "edge",
        &["a.test"],
        json!([{"name": "web", "port": 80}]),
    ));
    let tcp_route = world.creation(route("b", "edge", json!([{"name": "web", "port": 80}])));
    stored(world.apply_in_same_second(tcp_route));
    let plan = compile_small(&world.state, None);
    check(&world.state, &plan);
    let routes = plan.listeners[0].service.routes();
    assert_eq!(routes.iter().map(|route| &route.name).collect::<Vec<_>>(), ["b"]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 192, max_shrink_iters: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn plans_match_reference_implementation(steps in steps(30, 100)) {
        check_all(steps);
    }

    #[test]
    fn plans_match_reference_with_mostly_valid_objects(steps in compatible_steps(30, 90)) {
        check_all(steps);
    }
}
