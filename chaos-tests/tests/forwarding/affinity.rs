//! Promise: client-IP affinity of forwarded routes follows `affinity.replication`, so it outlasts a stop of all nodes and a change of mode.
//!
//! Needs root, which makes network namespaces, and the tools: ip.

use guideway_chaos_tests::lab::NODES;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site};
use guideway_chaos_tests::workload::clients::Connection;
use guideway_chaos_tests::{manifest, wait};
use serde_json::json;

/// A route with client-IP affinity whose only endpoint is the first.
fn sticky_route(site: &Site, protocol: &'static str, mode: Mode, replication: &str) -> Route {
    let mut route = Route::new(site, protocol, mode);
    route.policy = json!({"affinity": {"type": "ClientIP", "replication": replication}});
    route.endpoints = vec![(site.backend_host(ENDPOINTS[0])[IPV4], 1)];
    route
}

/// Adds an endpoint that gets all rows of the table but one.
fn add_heavy_endpoint(site: &Site, route: &mut Route) {
    route.endpoints.push((site.backend_host(ENDPOINTS[1])[IPV4], 1_000_000));
    route.apply(site);
}

#[track_caller]
fn wait_for_pins(site: &Site, route: &Route, count: usize) {
    let name = format!("{}/{}", manifest::NAMESPACE, route.name);
    wait::until(&format!("{count} pins of {name}"), || {
        let answer = site.lab.api(1).get("/apis/guideway.dev/v1alpha1/pins");
        let list = answer.map_err(|error| error.to_string())?.json();
        let pins = list["items"].as_array().ok_or_else(|| list.to_string())?;
        let found = pins.iter().filter(|pin| pin["spec"]["route"] == name).count();
        (found == count).then_some(()).ok_or_else(|| list.to_string())
    });
}

/// Waits for a mode. Every session until then must reach the first endpoint too.
#[track_caller]
fn assert_kept(route: &Route, mode: Mode) {
    route.wait_for_all(IPV4, mode.name(), |greeting| {
        assert_eq!(greeting.endpoint, ENDPOINTS[0], "{}: {greeting:?}", route.name);
        Mode::of(greeting.peer.ip()) == mode
    });
}

pub(crate) fn affinity_outlasts_a_stop_of_all_nodes(site: &mut Site) {
    let mut routes = [
        sticky_route(site, "TCP", Mode::Nat, "Always"),
        sticky_route(site, "UDP", Mode::Nat, "Always"),
        sticky_route(site, "TCP", Mode::Nat, "OnChange"),
        sticky_route(site, "TCP", Mode::DirectReturn, "OnChange"),
    ];
    // Without affinity, it shows where the table sends the client.
    let mut witness = sticky_route(site, "TCP", Mode::Nat, "OnChange");
    witness.policy = json!({});
    for route in routes.iter().chain([&witness]) {
        route.apply(site);
        site.lab.api(1).wait_condition(&route.gateway(), "Programmed", "True");
        assert_kept(route, route.mode);
    }
    // The last pin of Always shows that the sweep has seen every entry.
    let mut last = sticky_route(site, "TCP", Mode::Nat, "Always");
    last.apply(site);
    assert_kept(&last, Mode::Nat);
    wait_for_pins(site, &last, 1);
    for (route, pins) in routes.iter().zip([1, 1, 0, 0]) {
        wait_for_pins(site, route, pins);
    }

    for route in routes.iter_mut().chain([&mut witness]) {
        add_heavy_endpoint(site, route);
    }
    witness.connect_to(IPV4, ENDPOINTS[1]);
    routes.iter().for_each(|route| wait_for_pins(site, route, 1));
    // A pin goes with its entry.
    last.policy = json!({});
    last.apply(site);
    wait_for_pins(site, &last, 0);

    NODES.into_iter().for_each(|node| site.lab.cut_power(node));
    NODES.into_iter().for_each(|node| site.lab.power_on(node));
    site.wait_for_takeover(&NODES);
    routes.iter().for_each(|route| assert_kept(route, route.mode));
    witness.connect_to(IPV4, ENDPOINTS[1]);
}

pub(crate) fn auto_keeps_affinity_through_changes_of_mode(site: &mut Site) {
    // One client begins with NAT, and the other in the proxy.
    let mut routes = [Mode::Nat, Mode::Proxy].map(|mode| sticky_route(site, "TCP", mode, "OnChange"));
    let set_mode = |route: &mut Route, mode: Mode| {
        let policy = route.policy.as_object_mut().expect("an object");
        policy.remove("tcpKeepalive");
        policy.extend((mode == Mode::Proxy).then(|| ("tcpKeepalive".to_owned(), json!({"probes": 3}))));
        route.apply(site);
    };
    for (route, [first, second]) in routes
        .iter_mut()
        .zip([[Mode::Nat, Mode::Proxy], [Mode::Proxy, Mode::Nat]])
    {
        set_mode(route, first);
        if first == Mode::Nat {
            // Another client waits for NAT, so that this one gets no entry in the proxy.
            let other = site.host(ENDPOINTS[2])[IPV4];
            wait::until("NAT", || {
                let opened = site
                    .lab
                    .inside(ENDPOINTS[2], || Connection::open(route.target(IPV4), other));
                let peer = opened.map_err(|error| error.to_string())?.greeting.peer;
                (Mode::of(peer.ip()) == Mode::Nat)
                    .then_some(())
                    .ok_or_else(|| peer.to_string())
            });
        }
        assert_kept(route, first);
        add_heavy_endpoint(site, route);
        wait_for_pins(site, route, if first == Mode::Nat { 2 } else { 1 });
        set_mode(route, second);
        assert_kept(route, second);
    }
}
