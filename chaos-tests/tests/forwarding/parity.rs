//! Promise: the proxy and the BPF program apply the same policy. `docs/concepts/forwarding.md` lists the differences.
//!
//! Needs root, which makes network namespaces, and the tools: ip.

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site};
use serde_json::{Value, json};

struct Scenario {
    weights: &'static [u32],
    backend_policy: Value,
    client_policy: Option<Value>,
    /// For connections that are opened one after another and stay open: the endpoint's letter, or `-` for a refusal. The order within
    /// each word is free.
    expected: &'static str,
}

fn scenarios() -> Vec<Scenario> {
    let balanced = |weights, algorithm: &str, expected| Scenario {
        weights,
        backend_policy: json!({"loadBalancer": {"type": algorithm}}),
        client_policy: None,
        expected,
    };
    let rotated = |field: &str, value, expected| {
        let mut scenario = balanced(&[2, 1], "RoundRobin", expected);
        scenario.backend_policy[field] = value;
        scenario
    };
    let limited = |policy, expected| Scenario {
        client_policy: Some(policy),
        ..balanced(&[1], "Maglev", expected)
    };
    vec![
        balanced(&[1, 1, 1], "RoundRobin", "a b c a b c"),
        balanced(&[5, 1, 1], "RoundRobin", "a a b a c a a"),
        balanced(&[1, 0, 1], "RoundRobin", "a c a c"),
        balanced(&[1, 1, 1], "LeastConnections", "abc abc"),
        balanced(&[4, 1], "LeastConnections", "ab a a a ab"),
        rotated("affinity", json!({"type": "ClientIP"}), "a a a a"),
        rotated(
            "circuitBreaker",
            json!({"perEndpoint": {"maxConnections": 2}, "maxPendingRequests": 0}),
            "a b a b -",
        ),
        limited(json!({"connection": {"connectionLimit": {"value": 2}}}), "a a - -"),
    ]
}

fn run(site: &Site, scenario: &Scenario, mode: Mode) -> String {
    let mut route = Route::new(site, "TCP", mode);
    let addresses = ENDPOINTS.map(|number| site.lab.v4(number));
    route.endpoints = addresses.into_iter().zip(scenario.weights.iter().copied()).collect();
    route.policy = scenario.backend_policy.clone();
    if let Some(policy) = &scenario.client_policy {
        route.apply_client_policy(site, policy.clone());
    }
    route.apply(site);
    site.lab.api(1).wait_condition(&route.gateway(), "Programmed", "True");
    let mut open = Vec::new();
    let mut connect = |_| {
        let Ok(connection) = route.try_connect(IPV4) else {
            return '-';
        };
        assert_eq!(Mode::of(connection.greeting.peer.ip()), mode);
        let letter = char::from(b'a' + connection.greeting.endpoint - ENDPOINTS[0]);
        open.push(connection);
        letter
    };
    let words = scenario.expected.split(' ').map(|word| {
        let mut letters: Vec<char> = word.chars().map(&mut connect).collect();
        letters.sort_unstable();
        String::from_iter(letters)
    });
    words.collect::<Vec<_>>().join(" ")
}

pub(crate) fn all_modes_select_and_admit_alike(site: &Site) {
    let _keeps_the_addresses = Route::served(site, "TCP", Mode::Nat);
    for scenario in scenarios() {
        let found = [Mode::Proxy, Mode::Nat, Mode::DirectReturn].map(|mode| run(site, &scenario, mode));
        assert_eq!(
            found, [scenario.expected; 3],
            "{} {:?}",
            scenario.backend_policy, scenario.client_policy
        );
    }
}
