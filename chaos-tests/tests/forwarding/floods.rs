//! Promise: while a forwarded listener is flooded, its real clients and those of other listeners connect, the peers get no records for the
//! flood, and the route says so. The connections that begin meanwhile survive their node.
//!
//! Needs root, which makes network namespaces, and BIRD, and the tools: ethtool, ip, nft, ss.

use std::time::Duration;

use crate::forwarding::diagnosis::{add_silent_client, assert_diagnosed, send_syn};
use guideway_chaos_tests::lab::load::Load;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::clients::Connection;
use guideway_chaos_tests::workload::servers::BULK;

const FLOODED: &str = "guideway_forwarding_flooded_listeners";
pub(crate) const COOKIES: &str = "guideway_forwarding_syn_cookies_total";
pub(crate) const STATELESS: &str = "guideway_forwarding_stateless_packets_total";
const RECORDS: &str = "guideway_forwarding_records_total";

/// Floods the routes until so many listeners are under pressure, summed over the nodes. Returns a function that renews the pressure.
pub(crate) fn flood<'a>(site: &Site, routes: &'a [Route], listeners: f64) -> impl Fn() + use<'a> {
    paced_flood(site, routes, listeners, || ())
}

/// [`flood`], with a call of `pace` after every 50 SYNs to each route.
pub(crate) fn paced_flood<'a, P: Fn()>(
    site: &Site,
    routes: &'a [Route],
    listeners: f64,
    pace: P,
) -> impl Fn() + use<'a, P> {
    let source = add_silent_client(site, 50);
    let send = move || {
        for _ in 0..20 {
            let targets = routes.iter().map(|route| route.target(IPV4)).cycle();
            targets
                .take(50 * routes.len())
                .for_each(|target| send_syn(source, target));
            pace();
        }
    };
    wait::until("the listeners are under pressure", || {
        send();
        let flooded = site.sample(&NODES, FLOODED, &[]);
        (flooded >= listeners).then_some(()).ok_or_else(|| format!("{flooded}"))
    });
    send
}

/// What the client's kernel has negotiated.
pub(crate) fn assert_has_options(site: &Site, connection: &Connection) {
    let found = site
        .lab
        .must(OUTSIDE, &format!("ss -Htino sport = :{}", connection.client.port()));
    assert!(found.contains(" ts sack ") && found.contains("wscale:7,"), "{found}");
}

pub(crate) fn real_clients_connect_during_a_syn_flood_and_survive_their_node(site: &mut Site) {
    let routes = Mode::FORWARDED.map(|mode| Route::served(site, "TCP", mode));
    let other = Route::served(site, "TCP", Mode::Nat);
    site.gather_on(1);
    // One endpoint keeps its checksum offload, so both kinds of packet are rewritten.
    site.disable_offload([OUTSIDE, ENDPOINTS[0]]);
    let mut load = Load::new(Duration::from_secs(30));
    load.add(&routes, 8);
    let renew = flood(site, &routes, 2.0);
    for route in &routes {
        assert_diagnosed(site, route, "Flooded", "top source prefixes: ");
    }
    renew();
    // The command prints the problems of TrafficStats, as the dashboard does.
    site.wait_for_status("top source prefixes: ", true);

    let sample = |metric, labels: &[(&str, &str)]| site.sample(&[1], metric, labels);
    let (sent, accepted) = ([("result", "sent")], [("result", "accepted")]);
    let before = [sample(RECORDS, &sent), sample(COOKIES, &sent), sample(STATELESS, &[])];
    renew();
    site.wait_sample(&[1], COOKIES, &sent, before[1] + 900.0);
    site.wait_sample(&[1], STATELESS, &[], before[2] + 900.0);
    assert!(sample(RECORDS, &sent) <= before[0]);

    // The servers speak first.
    load.add(&routes, 24);
    for family in FAMILIES {
        other.connect(family).assert_echoes(BULK.bytes);
        let mut connection = routes[0].connect(family);
        connection.assert_echoes(BULK.bytes);
        assert_has_options(site, &connection);
    }
    site.wait_sample(&[1], COOKIES, &accepted, 14.0);
    load.assert_progress("during the flood");

    site.lab.cut_power(1);
    site.wait_for_takeover(&[2, 3]);
    load.assert_progress("after a power cut");
    load.finish();
}

pub(crate) fn cookies_work_when_replies_pass_other_nodes(site: &mut Site) {
    let routes = [Route::served(site, "TCP", Mode::Nat)];
    let renew = flood(site, &routes, 3.0);
    renew();
    let mut load = Load::new(Duration::from_secs(30));
    load.add(&routes, 24);
    site.wait_sample(&NODES, COOKIES, &[("result", "accepted")], 24.0);
    load.assert_progress("during the flood");
    load.finish();
}
