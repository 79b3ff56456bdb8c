//! Promise: forwarded TCP connections and UDP flows survive the loss of the node that carries them, with NAT and DirectReturn, over
//! IPv4 and IPv6, with Layer 2 and ECMP, also for clients behind a router. `GUIDEWAY_SOAK` asks for 20 power cuts, and for packet loss with ECMP too.
//!
//! Needs root, which makes network namespaces, and BIRD, and PostgreSQL, and systemd, and the tools: ethtool, ip, nft.

pub(crate) mod database;
mod routed;

use std::net::SocketAddr;
use std::time::Duration;

use guideway_chaos_tests::lab::load::Load;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site, VICTIM};
use guideway_chaos_tests::lab::{NODES, others};
use guideway_chaos_tests::scenario::Fault;
use guideway_chaos_tests::workload::servers::GREETING_BYTES;
use guideway_chaos_tests::{manifest, wait};
use rustix::process::Signal;
use serde_json::json;

use database::Database;
use routed::Routed;

const CONNECTIONS: usize = 1000;

/// Far longer than a failover and the retransmission backoff that follows it.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn is_soak() -> bool {
    std::env::var_os("GUIDEWAY_SOAK").is_some()
}

/// A TCP and a UDP route in each mode, and sessions on them.
struct Scene<'a> {
    load: Load,
    routes: Vec<Route>,
    site: &'a mut Site,
}

impl Scene<'_> {
    /// With Layer 2, node 1 has the addresses.
    fn start(site: &mut Site, timeout: Duration) -> Scene<'_> {
        let mut routes: Vec<Route> = (["TCP", "UDP"].into_iter())
            .flat_map(|protocol| Mode::FORWARDED.map(|mode| Route::new(site, protocol, mode)))
            .collect();
        // The flows are idle while a node restarts, which on a busy machine outlasts the default.
        for route in routes.iter_mut().filter(|route| route.protocol == "UDP") {
            route.policy = json!({"udp": {"idleTimeout": "10m"}});
        }
        routes.iter().for_each(|route| route.start(site));
        site.wait_for_members();
        site.gather_on(1);
        routes.iter().for_each(|route| route.serve(site));
        Scene {
            load: Load::new(timeout),
            routes,
            site,
        }
    }

    fn open(&mut self, connections: usize) {
        self.load.add(&self.routes, connections);
        self.load.assert_progress("after opening");
    }

    fn wait_until_carried(&self, node: u8) {
        (self.site).wait_sample(&[node], "guideway_forwarding_flows", &[("state", "carried")], 20.0);
    }

    /// Cuts the power of a node that carries flows, and waits until the others have its traffic.
    fn cut(&mut self, victim: u8) {
        self.wait_until_carried(victim);
        self.site.lab.cut_power(victim);
        self.site.wait_for_takeover(&self.site.lab.running());
    }

    fn survive_cut(&mut self, victim: u8) {
        self.cut(victim);
        self.load
            .assert_progress(&format!("after the power cut of node {victim}"));
    }

    fn power_on(&mut self, node: u8) {
        self.site.lab.power_on(node);
        self.site.wait_for_members();
    }

    /// In turn adds an endpoint, changes the weights, and drains one endpoint while it removes another.
    fn change_endpoints(&mut self, round: usize) {
        let (site, api) = (&*self.site, self.site.lab.api(1));
        let [first, second, third] = ENDPOINTS;
        for route in &mut self.routes {
            let (name, port) = (route.name.clone(), route.port);
            let drains = FAMILIES.map(|family| {
                let endpoint = SocketAddr::new(site.host(first)[family], port);
                manifest::drain(&format!("{name}-{family}"), endpoint)
            });
            match round % 3 {
                0 => {
                    drains.iter().for_each(|drain| api.delete(drain));
                    route.set_weights(site, &[(first, 1), (second, 1), (third, 1)]);
                }
                1 => route.set_weights(site, &[(first, 1), (second, 5), (third, 2)]),
                _ => {
                    api.apply_all(&drains);
                    // UDP flows leave an endpoint that is removed.
                    if route.protocol == "TCP" {
                        route.set_weights(site, &[(first, 1), (second, 1)]);
                    }
                }
            }
            route.apply(site);
        }
        for route in self.routes.iter().filter(|route| route.protocol == "TCP") {
            match round % 3 {
                0 | 1 => drop(route.connect_to(IPV4, third)),
                _ => route.wait_for_all(IPV4, "drained", |greeting| greeting.endpoint == second),
            }
        }
    }
}

pub(crate) fn replies_may_pass_any_node(site: &mut Site, fault: Fault<'_, Site>) {
    let mut scene = Scene::start(site, TIMEOUT);
    // No node sees both FINs of most of these.
    let (site, nat) = (&*scene.site, &scene.routes[0]);
    let mut connections: Vec<_> = FAMILIES
        .repeat(5)
        .into_iter()
        .map(|family| nat.connect(family))
        .collect();
    for connection in &mut connections {
        connection.assert_echoes(5000);
        connection.close().expect("an orderly close");
    }
    for connection in &connections {
        let line = nat.logged(site, connection.client, "client_fin");
        assert_eq!(
            json!([line["bytes_to_endpoint"], line["bytes_to_client"]]),
            json!([5000, GREETING_BYTES + 5000]),
            "{line}"
        );
    }
    scene.open(200);
    scene.wait_until_carried(VICTIM);
    fault.inject(scene.site);
    scene.load.assert_progress("after the power cut");
    scene.load.finish();
}

pub(crate) fn no_connection_is_lost_in_power_cuts(site: &mut Site) {
    let clients = site.routed_clients();
    let databases = Mode::FORWARDED.map(|mode| Database::start(site, mode));
    let mut scene = Scene::start(site, TIMEOUT);
    let workloads = databases.map(Database::begin_work);
    scene.open(CONNECTIONS);
    let mut routed = Routed::open(scene.site, &clients, &scene.routes);
    for (round, victim) in (0..if is_soak() { 20 } else { 3 }).zip(NODES.into_iter().cycle()) {
        scene.change_endpoints(round);
        scene.site.gather_on(victim);
        scene.open(12);
        scene.survive_cut(victim);
        routed.assert_echoes(&format!("after the power cut of node {victim}"));
        scene.power_on(victim);
    }
    scene.load.finish();
    for workload in workloads {
        workload.finish();
    }
}

pub(crate) fn connections_older_than_a_second_survive_packet_loss_between_nodes(site: &mut Site) {
    let mut scene = Scene::start(site, TIMEOUT);
    let repairs = scene.site.sample(&[2, 3], "guideway_forwarding_repairs_total", &[]);
    scene.site.lab.lose_frames(5);
    // Each of the two checks takes at least half a second.
    scene.open(CONNECTIONS);
    scene.load.assert_progress("under packet loss");
    scene.survive_cut(1);
    (scene.site).wait_sample(&[2, 3], "guideway_forwarding_repairs_total", &[], repairs + 1.0);
    scene.load.finish();
}

pub(crate) fn a_node_that_has_just_joined_outlives_both_others(site: &mut Site, fault: Fault<'_, Site>) {
    let mut scene = Scene::start(site, TIMEOUT);
    scene.open(CONNECTIONS);
    fault.inject(scene.site);
    scene.survive_cut(1);
    // With Layer 2, node 3 may have taken both addresses, so node 2 need not carry a flow.
    scene.site.lab.cut_power(2);
    scene.site.wait_for_takeover(&[3]);
    scene.load.assert_progress("after the loss of two nodes");
    scene.load.finish();
}

/// The negative control.
pub(crate) fn without_replication_a_power_cut_loses_connections(site: &mut Site) {
    let mut scene = Scene::start(site, Duration::from_secs(10));
    scene.open(40);
    scene.cut(1);
    scene.site.wait_sample(
        &[2, 3],
        "guideway_forwarding_packets_dropped_total",
        &[("reason", "no_mapping")],
        1.0,
    );
    for route in scene.routes.iter().filter(|route| route.protocol == "TCP") {
        for family in FAMILIES {
            // New connections work, so only the missing flows explain the loss.
            route.connect_to(family, ENDPOINTS[0]);
            let group = format!("{} at {}", route.name, route.target(family));
            wait::until(&format!("{group} loses connections"), || {
                let losses = scene.load.losses();
                let has_lost = losses.keys().any(|lost| lost.starts_with(&group));
                has_lost.then_some(()).ok_or_else(|| format!("{losses:?}"))
            });
        }
    }
}

/// Checksum offload is off.
pub(crate) fn connections_survive_sigkill_a_power_cut_and_upgrades(site: &mut Site) {
    site.lab.assert_sandboxed(1);
    site.disable_offload(NODES.into_iter().chain(ENDPOINTS));
    let mut scene = Scene::start(site, TIMEOUT);
    scene.open(200);

    scene.site.lab.end(1, Signal::KILL);
    scene.site.wait_for_takeover(&others(1));
    scene.load.assert_progress("after SIGKILL");
    scene.site.lab.run(1);
    scene.site.wait_for_members();

    scene.site.gather_on(1);
    scene.survive_cut(1);
    scene.power_on(1);

    scene.site.gather_on(2);
    for node in NODES {
        scene.site.lab.upgrade(node);
        scene.load.assert_progress(&format!("after the upgrade of node {node}"));
    }
    // The new processes replicate too.
    scene.open(12);
    scene.site.gather_on(3);
    scene.load.assert_progress("after a move between upgraded nodes");
    scene.load.finish();
}
