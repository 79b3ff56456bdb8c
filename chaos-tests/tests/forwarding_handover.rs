//! Promise: with NAT, a connection that is routed by SNI or has a PROXY header is handed over to the kernel, stays the same session, and
//! survives its node. `GUIDEWAY_SOAK` asks for 1 000 connections of each kind and 20 power cuts.
//!
//! Needs root, BIRD, gRPC, nginx, PostgreSQL and the tools: curl, ethtool, ip, nft, openssl.

mod applications;
mod conditions;
mod reopening;
mod sessions;

use std::time::Duration;

use guideway_chaos_tests::lab::load::Load;
use guideway_chaos_tests::lab::preamble::Preamble;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site, Topology};
use guideway_chaos_tests::lab::{NODES, OUTSIDE, Setup};

use self::applications::Applications;

/// Far longer than a failover and the retransmission backoff that follows it.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A route by SNI and one with PROXY headers.
fn routes(site: &Site) -> [Route; 2] {
    let routes = Preamble::HANDED_OVER.map(|preamble| Route::with_preamble(site, preamble).with_servers(site));
    routes.iter().for_each(|route| route.apply(site));
    site.wait_for_members();
    site.gather_on(1);
    routes.iter().for_each(|route| route.serve(site));
    routes
}

#[test]
fn connections_survive_power_cuts_with_layer_2() {
    power_cuts(Site::start_auto(Topology::Layer2, &Setup::Plain, &Site::layout()));
}

#[test]
fn connections_survive_power_cuts_with_ecmp() {
    power_cuts(Site::start_auto(Topology::Ecmp, &Setup::Plain, &Site::layout()));
}

fn power_cuts(mut site: Site) {
    let is_soak = std::env::var_os("GUIDEWAY_SOAK").is_some();
    let (cuts, connections) = if is_soak { (20, 1000) } else { (1, 50) };
    let mut applications = Applications::start(&site);
    let (routes, mut load) = (routes(&site), Load::new(TIMEOUT));
    reopening::assert_every_connection_begins_in_the_proxy(&site);
    applications.open(&site, connections);
    load.add(&routes, 28);
    for victim in NODES.into_iter().cycle().take(cuts) {
        site.wait_for_members();
        site.gather_on(victim);
        routes.iter().for_each(|route| route.serve(&site));
        load.add(&routes, 8);
        if is_soak {
            // The promise is about a connection's age, which only an idle machine keeps.
            #[expect(clippy::disallowed_methods, reason = "the promise is about connections of this age")]
            std::thread::park_timeout(Duration::from_secs(1));
        } else {
            site.wait_for_handovers();
        }
        site.lab.cut_power(victim);
        site.wait_for_takeover(&site.lab.running());
        load.assert_progress("after the power cut");
        applications.assert_progress();
        site.lab.power_on(victim);
    }
    site.wait_for_members();
    load.finish();
    applications.finish();
}

#[test]
fn with_bgp_source_addresses_replies_may_pass_any_node() {
    let mut site = Site::start(Topology::EcmpBothWays);
    let (routes, mut load) = (routes(&site), Load::new(TIMEOUT));
    load.add(&routes, 40);
    site.wait_for_handovers();
    site.lab.cut_power(1);
    site.wait_for_takeover(&[2, 3]);
    load.assert_progress("after the power cut");
    load.finish();
}

#[test]
fn a_preserved_client_address_is_handed_over() {
    let mut site = Site::start_auto(Topology::Layer2, &Setup::Plain, &Site::layout());
    let mut route = Route::with_preamble(&site, Preamble::ClientHello).with_servers(&site);
    route.preserves_client_address = true;
    route.apply(&site);
    site.wait_for_members();
    site.configure(&ENDPOINTS, "");
    site.gather_on(1);
    (site.lab.api(1)).wait_parent_condition(&route.object(), "guideway.dev/SurvivesNodeLoss", "True", "NAT");
    let mut connections = FAMILIES.map(|family| {
        let client = site.host(OUTSIDE)[family];
        route.wait_for_all(family, "the client's address", |greeting| greeting.peer.ip() == client);
        route.try_connect(family).expect("a connection")
    });
    site.wait_for_handovers();
    site.lab.cut_power(1);
    site.wait_for_takeover(&[2, 3]);
    for connection in &mut connections {
        connection.assert_echoes(40_000);
    }
}

/// The negative control.
#[test]
fn without_handover_a_power_cut_loses_connections() {
    let mut site = Site::start(Topology::Layer2);
    let mut connections = Preamble::HANDED_OVER.map(|preamble| {
        let mut route = Route::with_preamble(&site, preamble).with_servers(&site);
        route.mode = Mode::Proxy;
        route.serve(&site);
        site.gather_on(1);
        route.connect(IPV4)
    });
    site.lab.cut_power(1);
    site.wait_for_takeover(&[2, 3]);
    for connection in &mut connections {
        let echo = guideway_chaos_tests::lab::clients::echo(&mut connection.stream, 0, 64);
        assert!(echo.is_err(), "{connection:?}");
    }
}
