//! Promise: containers on the nodes are served, and the nodes notice a split, a firewall or a switch that would break their clients.
//!
//! Needs root, PostgreSQL and the tools: ip, nft.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site, VICTIM};
use guideway_chaos_tests::lab::{NODES, OUTSIDE, others};
use guideway_chaos_tests::postgres::Postgres;
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::clients::{Connection, Flow};

const CONTAINER: IpAddr = IpAddr::V4(Ipv4Addr::new(172, 17, 0, 2));

pub(crate) fn container_on_any_node_is_served(site: &Site) {
    let [tcp, udp] = ["TCP", "UDP"].map(|protocol| Route::served(site, protocol, Mode::Nat));
    for node in NODES {
        site.lab.boxes().in_container(node, || {
            for _ in 0..12 {
                let mut connection = Connection::open(tcp.target(IPV4), CONTAINER).expect("a connection");
                connection.assert_echoes(1000);
                Flow::open(udp.target(IPV4), CONTAINER)
                    .expect("a flow")
                    .assert_kept(100);
            }
        });
    }
}

/// With two receive queues, an endpoint's reply may overtake the record of its flow.
pub(crate) fn first_replies_are_never_lost(site: &Site) {
    let [tcp, udp] = ["TCP", "UDP"].map(|protocol| Route::served(site, protocol, Mode::Nat));
    let retransmitted = || site.lab.must(OUTSIDE, "nstat -asz TcpExtTCPSynRetrans | tail -n 1");
    let before = retransmitted();
    for family in FAMILIES.into_iter().cycle().take(600) {
        tcp.connect(family);
        Flow::open(udp.target(family), site.host(OUTSIDE)[family]).expect("an answer to the first datagram");
    }
    assert_eq!(retransmitted(), before);
}

pub(crate) fn client_that_was_cut_off_with_the_owner_follows_the_address(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::Nat);
    let address = site.addresses[IPV4];
    site.gather_on(VICTIM);
    route.connect(IPV4);
    let ports = format!("port{VICTIM} port{OUTSIDE}");
    let attach = |bridge: &str| format!("for port in {ports}; do ip link set $port master {bridge}; done");
    let boxes = site.lab.boxes();
    boxes.on_switch(&format!("ip link add island up type bridge; {}", attach("island")));
    wait::until("another node has the address", || {
        let holders = site.lab.holders(address);
        others(VICTIM)
            .into_iter()
            .find(|node| holders.contains(node))
            .ok_or(format!("{holders:?}"))
    });
    // The new owner's first announcements end meanwhile. Its reminders end when it hears the old owner.
    for _ in 0..2 {
        crate::forwarding::cables::let_heartbeats_pass(site);
    }
    boxes.on_switch(&format!("{}; ip link delete island", attach("switch")));
    // The client sends nothing, so only an announcement can correct its neighbour entry.
    wait::until("the client has the owner's MAC address", || {
        let [holder] = site.lab.holders(address)[..] else {
            return Err(String::new());
        };
        let mac = site.lab.must(holder, "ip -brief link show eth0 | awk '{ print $3 }'");
        let entry = site.lab.must(OUTSIDE, &format!("ip neighbour show {address}"));
        entry.contains(mac.trim()).then_some(()).ok_or(entry)
    });
    route.connect(IPV4).assert_echoes(1000);
}

pub(crate) fn firewall_that_resets_the_source_address_makes_auto_proxy(site: &Site) {
    let (mut route, address) = (Route::new(site, "TCP", Mode::Proxy), site.addresses[IPV4]);
    route.inherits_mode = true;
    let rule = format!(
        "nft 'add table ip rejecting; add chain ip rejecting input {{ type filter hook input priority 0; }}; \
         add rule ip rejecting input ip saddr {address} tcp dport {} reject with tcp reset'",
        route.port
    );
    site.lab.must(ENDPOINTS[0], &rule);
    route.apply(site);
    site.lab
        .api(1)
        .wait_parent_condition(&route.object(), "guideway.dev/SurvivesNodeLoss", "False", "Proxy");
    route.wait_for_all(IPV4, "the proxy", |greeting| {
        Mode::of(greeting.peer.ip()) == Mode::Proxy
    });
    site.lab.must(ENDPOINTS[0], "nft delete table ip rejecting");
    route.wait_for_all(IPV4, "NAT", |greeting| Mode::of(greeting.peer.ip()) == Mode::Nat);
}

pub(crate) fn pg_hba_conf_that_lacks_the_source_address_makes_auto_proxy(site: &Site) {
    let (address, port, host) = (site.addresses[IPV4], site.ports(), site.lab.v4(ENDPOINTS[2]));
    let server = site.lab.inside(ENDPOINTS[2], || {
        Postgres::start_inside(Vec::new(), Ipv4Addr::UNSPECIFIED, port)
    });
    let direct = SocketAddr::new(host, port);
    let rules =
        format!("(values ('host all all {address}/32 reject'), ('host all all all trust'), ('local all all trust'))");
    let file = server.psql(direct, "show hba_file").expect("a path");
    server
        .psql(direct, &format!("copy {rules} to '{}'", file.trim()))
        .expect("written");
    server.psql(direct, "select pg_reload_conf()").expect("reloaded");
    let expose = format!("expose pg --address {address} --port {port} --check postgresql --to {direct}");
    site.lab.guideway(1, &expose).expect("a service");
    site.wait_for_status("pg_hba.conf", true);
    wait::until("a client is served", || {
        server.psql(SocketAddr::new(address, port), "select 1")
    });
}

pub(crate) fn move_resets_proxied_clients_if_the_switch_has_port_security(site: &mut Site) {
    let mut route = Route::new(site, "TCP", Mode::Proxy);
    route.inherits_mode = false;
    route.serve(site);
    site.gather_on(1);
    let connection = route.connect(IPV4);
    for node in NODES {
        let [own, floating] = [site.host(node), site.addresses];
        site.lab.boxes().on_switch(&format!(
            "nft 'add table netdev faults; \
             add chain netdev faults secure{node} {{ type filter hook ingress device port{node} priority 0; }}; \
             add rule netdev faults secure{node} ip saddr != {{ {}, {}, 0.0.0.0 }} drop'",
            own[IPV4], floating[IPV4]
        ));
    }
    site.wait_sample(
        &NODES,
        "guideway_forwarding_host_problem",
        &[("reason", "SecondChanceUnavailable")],
        3.0,
    );
    site.wait_for_status("port security", true);
    site.gather_on(2);
    connection.assert_reset();
    site.lab.pass_frames();
    site.wait_for_status("port security", false);
}
