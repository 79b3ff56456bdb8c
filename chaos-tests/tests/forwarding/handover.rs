//! Promise: with NAT, a connection that is routed by SNI or has a PROXY header is handed over to the kernel, stays the same session, and
//! survives its node. `GUIDEWAY_SOAK` asks for 1 000 connections of each kind and 20 power cuts.
//!
//! Needs root, BIRD, gRPC, nginx, PostgreSQL and the tools: curl, ethtool, ip, nft, openssl.

mod applications;
pub(crate) mod conditions;
mod reopening;
pub(crate) mod sessions;

use std::time::Duration;

use guideway_chaos_tests::lab::OUTSIDE;
use guideway_chaos_tests::lab::load::Load;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site, VICTIM};
use guideway_chaos_tests::scenario::Fault;
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::clients;
use guideway_chaos_tests::workload::preamble::{Preamble, TLS_NAME};
use serde_json::Value;

use self::applications::Applications;
use crate::forwarding::survival::is_soak;

/// Far longer than a failover and the retransmission backoff that follows it.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A route by SNI and one with PROXY headers, with the addresses on a node.
pub(super) fn routes(site: &Site, node: u8) -> [Route; 2] {
    routes_with(site, node, |_| {})
}

/// Routes that hand over a saturated stream too, which mode Auto does not.
fn nat_routes(site: &Site, node: u8) -> [Route; 2] {
    routes_with(site, node, |route| route.inherits_mode = false)
}

fn routes_with(site: &Site, node: u8, change: fn(&mut Route)) -> [Route; 2] {
    let mut routes = Preamble::HANDED_OVER.map(|preamble| Route::with_preamble(site, preamble).with_servers(site));
    routes.iter_mut().for_each(change);
    routes.iter().for_each(|route| route.start(site));
    site.wait_for_members();
    site.gather_on(node);
    routes.iter().for_each(|route| route.serve(site));
    routes
}

pub(crate) fn applications_survive_a_power_cut(site: &mut Site, fault: Fault<'_, Site>) {
    let mut applications = Applications::start(site);
    let (routes, mut load) = (routes(site, VICTIM), Load::new(TIMEOUT));
    reopening::assert_every_connection_begins_in_the_proxy(site);
    applications.open(site, if is_soak() { 1000 } else { 50 });
    load.add(&routes, 36);
    if is_soak() {
        // The promise is about a connection's age, which only an idle machine keeps.
        #[expect(clippy::disallowed_methods, reason = "the promise is about connections of this age")]
        std::thread::park_timeout(Duration::from_secs(1));
    } else {
        site.wait_for_handovers(routes.iter().chain(&applications.routes));
    }
    fault.inject(site);
    load.assert_progress("after the power cut");
    applications.assert_progress();
    load.finish();
    applications.finish();
}

pub(crate) fn replies_may_pass_any_node(site: &mut Site, fault: Fault<'_, Site>) {
    let (routes, mut load) = (routes(site, VICTIM), Load::new(TIMEOUT));
    load.add(&routes, 40);
    site.wait_for_handovers(&routes);
    fault.inject(site);
    load.assert_progress("after the power cut");
    load.finish();
}

pub(crate) fn a_preserved_client_address_is_handed_over(site: &mut Site, fault: Fault<'_, Site>) {
    let mut route = Route::with_preamble(site, Preamble::ClientHello).with_servers(site);
    route.preserves_client_address = true;
    route.apply(site);
    site.wait_for_members();
    site.configure(&ENDPOINTS, "");
    site.gather_on(VICTIM);
    (site.lab.api(1)).wait_parent_condition(&route.object(), "guideway.dev/SurvivesNodeLoss", "True", "NAT");
    let mut connections = FAMILIES.map(|family| {
        let client = site.host(OUTSIDE)[family];
        route.wait_for_all(family, "the client's address", |greeting| greeting.peer.ip() == client);
        route.try_connect(family).expect("a connection")
    });
    site.wait_for_handovers([&route]);
    fault.inject(site);
    for connection in &mut connections {
        connection.assert_echoes(40_000);
    }
}

/// The negative control.
pub(crate) fn without_handover_a_power_cut_loses_connections(site: &mut Site, fault: Fault<'_, Site>) {
    let mut connections = Preamble::HANDED_OVER.map(|preamble| {
        let mut route = Route::with_preamble(site, preamble).with_servers(site);
        route.mode = Mode::Proxy;
        route.serve(site);
        site.gather_on(VICTIM);
        route.connect(IPV4)
    });
    fault.inject(site);
    for connection in &mut connections {
        let echo = clients::echo(&mut connection.stream, 0, 64);
        assert!(echo.is_err(), "{connection:?}");
    }
}

/// A site's plain HTTP is routed by its first `Host`, and then survives its node as a TLS connection does.
pub(crate) fn port_80_of_a_site_is_handed_over(site: &mut Site) {
    let mut route = Route::without_servers(site, "TCP", Mode::Nat);
    (route.port, route.preamble) = (80, Preamble::HttpRequest);
    let route = route.with_servers(site);
    let (address, server) = (site.addresses[IPV4], site.lab.v4(ENDPOINTS[0]));
    let expose = format!("expose blog --port 80 --sni {TLS_NAME} --address {address} --to {server}");
    site.lab.guideway(1, &expose).expect("the site is served");
    site.lab.settled(address);
    site.lab.move_to(address, VICTIM);
    route.wait_for_all(IPV4, "NAT", |greeting| Mode::of(greeting.peer.ip()) == Mode::Nat);
    let mut connection = route.connect(IPV4);
    wait::until("the handover", || {
        let list = format!("sessions list -o json --filter client={}", connection.client);
        let sessions: Value = serde_json::from_str(&site.lab.guideway(1, &list)?).expect("JSON");
        let spec = &sessions["items"][0]["spec"];
        (spec["forwarding"] == "NAT")
            .then_some(())
            .ok_or_else(|| spec.to_string())
    });
    connection.assert_echoes(5000);
    site.lab.cut_power(VICTIM);
    site.lab.sole_owner(address, &site.lab.running());
    connection.assert_echoes(40_000);
}
