//! Promise: a Rebalance moves forwarded, handed-over and TLS connections that ECMP spreads over the nodes, within their address family.
//! Its steering disturbs no other connection, and it survives a power cut of the leader.
//!
//! Needs root, BIRD and the tools: ip.

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, Site};
use guideway_chaos_tests::lab::{NODES, OUTSIDE, others};
use guideway_chaos_tests::workload::clients::Connection;
use guideway_chaos_tests::workload::preamble::Preamble;
use guideway_chaos_tests::workload::reconnecting::{Busy, Reconnecting};
use guideway_chaos_tests::{manifest, wait};
use serde_json::Value;

/// Clients in each address family, and the closes that leave the first endpoint with 22 of them.
const CLIENTS: usize = 60;
const MINIMUM: usize = 2 * (CLIENTS - 22);

const BUSY: Busy = Busy {
    clients: 10,
    ping: &[0x80],
};

pub(crate) fn forwarded_connections_spread_through_a_leader_loss(site: &mut Site) {
    let forwarded = Mode::FORWARDED.map(|mode| Route::new(site, "TCP", mode));
    let handed_over = Preamble::HANDED_OVER.map(|preamble| Route::with_preamble(site, preamble).with_servers(site));
    let mut routes: Vec<Route> = forwarded.into_iter().chain(handed_over).collect();
    let clients: Vec<Reconnecting> = routes.iter_mut().map(|route| skew(site, route)).collect();
    site.wait_for_handovers(&routes);
    for node in NODES {
        site.wait_sample(&[node], "guideway_forwarding_flows", &[("state", "carried")], 10.0);
    }
    for (route, clients) in routes.iter().zip(&clients) {
        clients.hold(true);
        rebalance(site, 1, route);
    }
    routes
        .iter()
        .for_each(|route| drop(wait_for(site, 1, route, "Reconnecting")));

    let leader = site.lab.leader();
    let survivors = others(leader);
    site.lab.cut_power(leader);
    site.wait_for_takeover(&survivors);
    clients.iter().for_each(|clients| clients.hold(false));
    for (route, clients) in routes.iter().zip(&clients) {
        let status = wait_for(site, survivors[0], route, "Balanced");
        let (seen, closed) = (clients.connected(), clients.losses());
        assert_eq!(
            (&status["minimum"], &status["closed"]),
            (&MINIMUM.into(), &closed.into()),
            "{status}"
        );
        assert!(closed <= MINIMUM * 12 / 10, "{}: {status}", route.name);
        assert!(
            seen[..BUSY.clients].iter().all(|client| client.losses == 0),
            "{}",
            route.name
        );
        for (family, endpoint) in FAMILIES
            .into_iter()
            .flat_map(|family| ENDPOINTS.map(|endpoint| (family, endpoint)))
        {
            let count = clients.count(&format!("{family} {endpoint}"));
            assert!(
                (18..=22).contains(&count),
                "{}: {count} at {endpoint}: {status}",
                route.name
            );
        }
        let labels = [("gateway", route.name.as_str()), ("reason", "rebalanced")];
        site.wait_sample(&survivors, "guideway_dataplane_sessions_closed_total", &labels, 1.0);
    }
}

/// The proxy connects across address families, so all six endpoints share all connections.
pub(crate) fn proxied_tls_connections_spread(site: &mut Site) {
    let mut route = Route::with_preamble(site, Preamble::ClientHello).with_servers(site);
    route.mode = Mode::Proxy;
    let clients = skew(site, &mut route);
    rebalance(site, 1, &route);
    let status = wait_for(site, 1, &route, "Balanced");
    assert!((MINIMUM..=MINIMUM * 12 / 10).contains(&clients.losses()), "{status}");
    for endpoint in ENDPOINTS {
        let count: usize = FAMILIES
            .iter()
            .map(|family| clients.count(&format!("{family} {endpoint}")))
            .sum();
        assert!((36..=44).contains(&count), "{count} at {endpoint}: {status}");
    }
}

/// Connects clients of both families to the first box, and then adds the other boxes. A label has the family and the box.
fn skew(site: &Site, route: &mut Route) -> Reconnecting {
    route.set_weights(site, &[(ENDPOINTS[0], 1)]);
    route.start(site);
    site.wait_for_members();
    route.serve(site);
    let (preamble, targets, sources) = (
        route.preamble,
        FAMILIES.map(|family| route.target(family)),
        site.host(OUTSIDE),
    );
    let clients = Reconnecting::start(2 * CLIENTS, BUSY, move |index| {
        let family = index % 2;
        let connection = Connection::open_with(preamble, targets[family], sources[family])?;
        Ok((connection.stream, format!("{family} {}", connection.greeting.endpoint)))
    });
    route.set_weights(site, &ENDPOINTS.map(|number| (number, 1)));
    route.apply(site);
    clients
}

fn rebalance(site: &Site, node: u8, route: &Route) {
    let target = format!("{}route/{}", route.protocol.to_lowercase(), route.name);
    let arguments = format!("rebalance {target} --yes --no-wait --reconnect-timeout 5m");
    site.lab.guideway(node, &arguments).expect("it starts");
}

/// Waits until the route's Rebalance has this reason, and returns its status.
fn wait_for(site: &Site, node: u8, route: &Route, reason: &str) -> Value {
    let (namespace, kind) = (manifest::NAMESPACE, route.protocol.to_lowercase());
    let path = format!(
        "/apis/guideway.dev/v1alpha1/namespaces/{namespace}/rebalances/{kind}route-{}",
        route.name
    );
    wait::until(
        &format!("the Rebalance of {} has the reason {reason}", route.name),
        || {
            let status = site.lab.api(node).get(&path).map_err(|error| error.to_string())?.json()["status"].take();
            assert_ne!(status["phase"], "Stopped", "{}: {status}", route.name);
            (status["reason"] == reason)
                .then(|| status.clone())
                .ok_or_else(|| status.to_string())
        },
    )
}
