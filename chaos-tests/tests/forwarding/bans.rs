//! Promise: a Ban applies to forwarded routes, and can close their sessions. It locks out neither the nodes nor the API.
//!
//! Needs root, which makes network namespaces, and the tools: ip.

use std::io::ErrorKind;

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{FAMILIES, IPV4, Site};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::scenario::Case;
use guideway_chaos_tests::workload::servers::SMALL;
use guideway_chaos_tests::{manifest, wait};
use serde_json::json;

pub(crate) fn cases() -> impl Iterator<Item = Case<Site>> {
    Mode::in_both(connections).into_iter().chain(Mode::in_both(flows))
}

pub(crate) fn wait_for_refusal(route: &Route, family: usize) {
    wait::until(&format!("{} refuses", route.target(family)), || {
        match route.try_connect(family) {
            // The proxy would complete the handshake first.
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

fn connections(site: &Site, mode: Mode) {
    let [route, other] = [(); 2].map(|()| Route::served(site, "TCP", mode));
    let (api, clients) = (site.lab.api(1), site.host(OUTSIDE));
    let mut open = FAMILIES.map(|family| route.connect(family));
    let gateways = json!([{"namespace": manifest::NAMESPACE, "name": route.name}]);
    let mut ban = manifest::ban(&route.name, &json!({"cidrs": [clients[IPV4]], "gateways": gateways}));
    api.apply(&ban);
    wait_for_refusal(&route, IPV4);
    route.connect(FAMILIES[1]);
    let mut kept = other.connect(IPV4);
    open[IPV4].assert_echoes(SMALL.bytes);
    let labels = [("gateway", route.name.as_str()), ("reason", "banned")];
    site.wait_sample(&NODES, "guideway_dataplane_sessions_closed_total", &labels, 1.0);

    ban["spec"] = json!({"cidrs": clients, "gateways": gateways, "closeSessions": true});
    api.apply(&ban);
    for family in FAMILIES {
        open[family].assert_reset();
        route.logged(site, open[family].client, "banned");
        wait_for_refusal(&route, family);
    }
    kept.assert_echoes(SMALL.bytes);
    api.delete(&ban);
    for family in FAMILIES {
        wait::until("the Ban is lifted", || route.probe(family, route.port));
    }
}

fn flows(site: &Site, mode: Mode) {
    let route = Route::served(site, "UDP", mode);
    let mut flow = route.flow(IPV4);
    let gateways = json!([{"namespace": manifest::NAMESPACE, "name": route.name}]);
    let spec = json!({"cidrs": [flow.client.ip()], "gateways": gateways, "closeSessions": true});
    let ban = site.lab.api(1).apply(&manifest::ban(&route.name, &spec));
    route.logged(site, flow.client, "banned");
    flow.probe().expect_err("the client gets no new flow");
    site.lab.api(1).delete(&ban);
}

/// The Ban covers the addresses of the nodes, the endpoints and the API's client.
pub(crate) fn a_ban_of_everyone_locks_out_no_node(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::Nat);
    let mut kept = route.connect(IPV4);
    let ban = manifest::ban("everyone", &json!({"cidrs": ["0.0.0.0/0", "::/0"]}));
    site.lab.api(1).apply(&ban);
    FAMILIES.into_iter().for_each(|family| wait_for_refusal(&route, family));
    let dropped = "guideway_forwarding_packets_dropped_total";
    site.wait_sample(&NODES, dropped, &[("reason", "banned")], 2.0);
    for node in NODES {
        site.gather_on(node);
        wait_for_refusal(&route, IPV4);
        kept.assert_echoes(SMALL.bytes);
    }
    site.lab.api(2).delete(&ban);
    wait::until("the Ban is lifted", || route.probe(IPV4, route.port));
}
