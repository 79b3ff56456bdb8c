//! The sessions that survive a planned move and the loss of the owner, as the manual lists them.

use guideway_chaos_tests::lab::profile::{Feature, Profile};
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site};
use guideway_chaos_tests::lab::{OUTSIDE, Setup, others};
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::clients::{Connection, Flow};
use serde_json::json;

use super::Scene;
use super::provider::Provider;

/// The endpoints are on a private network, from which there is no route to the addresses.
fn start() -> (Site, Provider) {
    let mut layout = Site::layout();
    layout.profile = Profile::of([Feature::TwoNics]);
    let scene = Scene::start_with(&Setup::Plain, layout, &["203.0.113.7", "2001:db8:ff::7"], "");
    let addresses = [scene.addresses[0], scene.addresses[1]];
    (Site::with_addresses(scene.lab, addresses), scene.provider)
}

fn wait_until_routed(site: &Site, provider: &Provider, among: &[u8]) {
    for address in site.addresses {
        provider.wait_until_routed(&site.lab, address, among);
    }
}

/// Returns a route in mode Auto, which is proxied until a source pool on the private network makes NAT work.
fn auto_follows_the_source_pool(site: &Site, provider: &Provider) -> Route {
    let mut route = Route::new(site, "TCP", Mode::Proxy);
    (route.inherits_mode, route.policy) = (true, json!({"forwarding": {"mode": "Auto"}}));
    route.apply(site);
    site.gather_on(1);
    wait_until_routed(site, provider, &[1]);
    route.serve(site);
    site.add_sources();
    route.mode = Mode::Nat;
    route.serve(site);
    route
}

fn preserving_the_client_address(site: &Site) -> Route {
    let mut route = Route::new(site, "TCP", Mode::Nat);
    route.preserves_client_address = true;
    route.apply(site);
    (site.lab.api(1)).wait_condition(&route.gateway(), "Programmed", "True");
    site.configure(&ENDPOINTS, "");
    for family in FAMILIES {
        let client = site.host(OUTSIDE)[family];
        route.wait_for_all(family, "the client's address", |greeting| greeting.peer.ip() == client);
    }
    route
}

/// Opens flows, and then changes the table so that it would send all of them elsewhere.
fn displaced_flows(site: &Site, route: &mut Route) -> Vec<Flow> {
    let flows = FAMILIES.into_iter().cycle().take(8).map(|family| route.flow(family));
    let flows = flows.collect();
    route.set_weights(site, &[(ENDPOINTS[0], 0), (ENDPOINTS[1], 0), (ENDPOINTS[2], 1)]);
    route.apply(site);
    route.wait_for_all(IPV4, "the third endpoint", |greeting| greeting.endpoint == ENDPOINTS[2]);
    flows
}

fn assert_same_endpoints(flows: &mut [Flow]) {
    for flow in flows {
        let greeting = wait::until("a reply", || flow.probe().map_err(|error| error.to_string()));
        assert_eq!(greeting.endpoint, flow.greeting.endpoint, "{flow:?}");
    }
}

fn assert_all_echo(connections: &mut [Connection]) {
    for connection in connections {
        (connection.stream.set_read_timeout(Some(wait::DEADLINE))).expect("it is not zero");
        connection.assert_echoes(4096);
    }
}

#[test]
fn each_mode_survives_as_documented() {
    let (mut site, provider) = start();
    let auto = auto_follows_the_source_pool(&site, &provider);
    let preserving = preserving_the_client_address(&site);
    // After the return paths, because these endpoints answer from the listener's address.
    let [v4, v6] = site.addresses;
    site.configure(&ENDPOINTS, &format!("--address {v4} --address {v6}"));
    let direct = Route::served(&site, "TCP", Mode::DirectReturn);
    let (proxy, mut udp) = (
        Route::served(&site, "TCP", Mode::Proxy),
        Route::served(&site, "UDP", Mode::Proxy),
    );
    let connect = |route: &Route| FAMILIES.map(|family| route.connect(family));
    let mut forwarded: Vec<Connection> = [&auto, &preserving, &direct].into_iter().flat_map(connect).collect();
    let (mut proxied, mut flows) = (connect(&proxy), displaced_flows(&site, &mut udp));

    site.gather_on(2);
    wait_until_routed(&site, &provider, &[2]);
    assert_all_echo(&mut forwarded);
    assert_all_echo(&mut proxied);
    assert_same_endpoints(&mut flows);

    site.lab.cut_power(2);
    wait_until_routed(&site, &provider, &others(2));
    assert_all_echo(&mut forwarded);
    assert_same_endpoints(&mut flows);
}
