//! Promise: mode Auto serves exactly the clients that a proxy behind the same firewall would serve, and their connections survive their
//! node.
//!
//! Needs root, firewalld, ufw and the tools: ip, iptables, nft.

pub(crate) mod clients;
pub(crate) mod comparison;
mod tools;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use guideway_chaos_tests::lab::load::Load;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::clients::Connection;
use guideway_chaos_tests::workload::preamble::Preamble;
use guideway_chaos_tests::workload::servers::BULK;
use serde_json::json;

use self::clients::{Visit, add_client, without_serving};
use crate::forwarding::auto::wait_for_mode;
use crate::forwarding::diagnosis::{add_silent_client, send_syn};
use crate::forwarding::floods::{COOKIES, assert_has_options, flood};

const HEALTHY: &str = "guideway.dev/Healthy";

/// Far longer than a failover and the retransmission backoff that follows it.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A TCP and a UDP route in mode Auto that are forwarded.
fn forwarded_routes(site: &Site) -> [Route; 2] {
    ["TCP", "UDP"].map(|protocol| Route::served(site, protocol, Mode::Nat))
}

/// Replaces the table `strict` of a node with a stateful input chain that has these rules.
fn set_rules(site: &Site, node: u8, rules: &str) {
    set_table(
        site,
        node,
        &format!("chain input {{ type filter hook input priority 0; ct state established,related accept; {rules}; }}"),
    );
}

fn set_table(site: &Site, node: u8, contents: &str) {
    let replace = format!("add table inet strict; delete table inet strict; table inet strict {{ {contents}; }}");
    site.lab.must(node, &format!("nft '{replace}'"));
}

/// Rules that drop a client's packets of both families.
fn block([ipv4, ipv6]: [IpAddr; 2]) -> String {
    format!("ip saddr {ipv4} drop; ip6 saddr {ipv6} meta l4proto {{ tcp, udp }} drop")
}

/// Rules that admit only the outside box's first addresses to the ports of all routes.
fn admit_one_client(site: &Site) -> String {
    let [ipv4, ipv6] = site.host(OUTSIDE);
    format!(
        "ip saddr {ipv4} accept; ip6 saddr {ipv6} accept; tcp dport 6000-7400 reject with tcp reset; udp dport 6000-7400 drop"
    )
}

/// The nodes that take over admit no new client at all.
pub(crate) fn restricted_service_is_forwarded_and_survives_its_node(site: &mut Site) {
    for node in NODES {
        set_rules(site, node, &admit_one_client(site));
    }
    let routes = ["TCP", "UDP"].map(|protocol| Route::new(site, protocol, Mode::Nat));
    let denied = Visit::all(&routes, &add_client(site, 90));
    let mut load = Load::new(TIMEOUT);
    without_serving(&denied, || {
        routes.iter().for_each(|route| route.serve(site));
        site.wait_for_members();
        site.gather_on(1);
        routes
            .iter()
            .for_each(|route| wait_for_mode(site, route, Mode::Nat, ""));
        load.add(&routes, 5);
        site.lab.upgrade(1);
        load.add(&routes, 5);
        load.assert_progress("after the upgrade");
    });

    let closed = "tcp dport 6000-7400 drop; udp dport 6000-7400 drop";
    for node in [2, 3] {
        set_rules(site, node, closed);
    }
    site.lab.cut_power(1);
    without_serving(&Visit::all(&routes, &site.host(OUTSIDE)), || {
        site.wait_for_takeover(&[2, 3]);
        load.assert_progress("after the power cut");
    });
    load.finish();
}

/// The set is as fail2ban keeps it.
pub(crate) fn each_change_of_the_rules_applies_at_once(site: &mut Site) {
    let routes = forwarded_routes(site);
    site.gather_on(1);
    let client @ [ipv4, ipv6] = add_client(site, 91);
    let visits = Visit::all(&routes, &client);
    let sets = "set v4 { type ipv4_addr; }; set v6 { type ipv6_addr; }";
    let rules = "ip saddr @v4 reject; ip6 saddr @v6 meta l4proto { tcp, udp } reject";
    let chain = format!("chain input {{ type filter hook input priority -1; {rules}; }}");
    set_table(site, 1, &format!("{sets}; {chain}"));
    visits.iter().for_each(|visit| visit.assert_served());

    let ban = format!("nft 'add element inet strict v4 {{ {ipv4} }}; add element inet strict v6 {{ {ipv6} }}'");
    site.lab.must(1, &ban);
    without_serving(&visits, || ());

    let saved = site.lab.must(1, "nft list ruleset; nft flush ruleset");
    visits.iter().for_each(|visit| visit.assert_served());
    for family in FAMILIES {
        routes[0].connect(family).assert_echoes(100);
    }
    site.lab.must(1, &format!("nft -f - <<'END'\n{saved}\nEND"));
    without_serving(&visits, || ());
}

pub(crate) fn rules_see_only_the_clients_own_packets(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::Nat);
    site.gather_on(1);
    let port = route.port;
    let rules = format!(
        "tcp dport {port} tcp option maxseg missing drop; tcp dport {port} ct state new limit rate 1/hour burst 7 packets accept; \
         tcp dport {port} counter drop"
    );
    set_rules(site, 1, &rules);
    wait_for_survival(site, &route);
    for _ in 0..7 {
        route.connect(IPV4).assert_echoes(100);
    }
    let chain = site.lab.must(1, "nft list chain inet strict input");
    assert!(chain.contains("counter packets 0 "), "{chain}");
    without_serving(&[Visit::new(&route, site.lab.v4(OUTSIDE))], || ());
    let tracked = site.lab.must(1, "cat /proc/net/nf_conntrack");
    let client = format!("src={} dst={} ", site.lab.v4(OUTSIDE), site.addresses[IPV4]);
    let mut entries = tracked.lines().filter(|entry| entry.contains(&client));
    assert!(
        !entries.any(|entry| entry.contains(&format!("dport={port} "))),
        "{tracked}"
    );
}

fn wait_for_survival(site: &Site, route: &Route) {
    (site.lab.api(1)).wait_parent_condition(&route.object(), "guideway.dev/SurvivesNodeLoss", "True", "NAT");
}

/// A node reassembles fragments for its firewall only while that tracks connections.
pub(crate) fn fragmented_first_datagram_keeps_to_the_firewall(site: &mut Site) {
    let route = Route::served(site, "UDP", Mode::Nat);
    site.gather_on(1);
    site.disable_offload([OUTSIDE]);
    let fragmented = |client| Visit {
        bytes: 9000,
        ..Visit::new(&route, client)
    };
    let denied = add_client(site, 92);
    let stateless = format!(
        "chain input {{ type filter hook input priority 0; {}; }}",
        block(denied)
    );
    set_table(site, 1, &stateless);
    for is_stateful in [false, true] {
        if is_stateful {
            set_rules(site, 1, &format!("ct state invalid drop; {}", block(denied)));
        }
        site.host(OUTSIDE)
            .map(fragmented)
            .into_iter()
            .for_each(Visit::assert_served);
        without_serving(&denied.map(fragmented), || ());
    }
}

/// Only the clients that have answered a cookie reach the firewall, so the flood uses up neither its rate nor its connection tracking.
pub(crate) fn syn_cookies_keep_to_the_firewall(site: &mut Site) {
    let routes = [Route::served(site, "TCP", Mode::Nat)];
    site.gather_on(1);
    site.disable_offload([OUTSIDE]);
    let (denied, port) = (add_client(site, 93), routes[0].port);
    let renew = flood(site, &routes, 1.0);
    // A SYN from the port of an existing flow gets no cookie, so the counted ones have an address without flows.
    let flooding = add_silent_client(site, 97);
    let rules = format!(
        "ip saddr {flooding} counter; tcp dport {port} ct state invalid drop; {}",
        block(denied)
    );
    set_rules(site, 1, &rules);
    renew();
    let sent = || site.sample(&[1], COOKIES, &[("result", "sent")]);
    let before = sent();
    (0..200).for_each(|_| send_syn(flooding, routes[0].target(IPV4)));
    wait::until("each SYN has got a cookie", || {
        (sent() >= before + 200.0)
            .then_some(())
            .ok_or_else(|| format!("{}", sent()))
    });
    let chain = site.lab.must(1, "nft list chain inet strict input");
    assert!(chain.contains("counter packets 0 "), "{chain}");
    for family in FAMILIES {
        renew();
        let mut connection = routes[0].connect(family);
        connection.assert_echoes(BULK.bytes);
        assert_has_options(site, &connection);
    }
    site.wait_sample(&[1], COOKIES, &[("result", "accepted")], 2.0);
    without_serving(&Visit::all(&routes, &denied), renew);
    site.wait_sample(&[1], COOKIES, &[("result", "accepted")], 4.0);
}

/// A service of the host has the first route's port, and the second has more ports than the proxy binds.
pub(crate) fn listeners_without_a_proxy_keep_to_the_firewall(site: &mut Site) {
    let route = Route::new(site, "TCP", Mode::Nat);
    let _services = NODES.map(|node| route.start_server(site, node, route.port));
    let range = Route::new(site, "TCP", Mode::Nat);
    let last = range.port + 1100;
    let _servers = ENDPOINTS.map(|number| range.start_server(site, number, last));
    for node in NODES {
        set_rules(site, node, &format!("iif lo accept; {}", admit_one_client(site)));
    }
    let denied = add_client(site, 94);
    let mut visits = Vec::from(denied.map(|client| Visit::new(&route, client)));
    visits.extend(denied.map(|client| Visit {
        target: SocketAddr::new(Visit::new(&range, client).target.ip(), last),
        ..Visit::new(&range, client)
    }));
    without_serving(&visits, || {
        route.apply(site);
        range.serve(site);
        range.apply_client_policy(site, json!({"portRange": {"start": range.port, "end": last}}));
        for family in FAMILIES {
            route.wait_for_all(family, "an endpoint", |greeting| ENDPOINTS.contains(&greeting.endpoint));
            wait::until("the range is forwarded", || range.probe(family, last));
        }
    });

    site.gather_on(1);
    let local = |family| {
        site.lab
            .inside(1, || Connection::open(route.target(family), site.host(1)[family]))
    };
    for family in FAMILIES {
        let endpoint = local(family)
            .expect("the node's own client is served")
            .greeting
            .endpoint;
        assert!(ENDPOINTS.contains(&endpoint), "it has reached box {endpoint}");
    }
    set_rules(site, 1, &admit_one_client(site));
    for family in FAMILIES {
        local(family).expect_err("the firewall rejects it");
    }
}

pub(crate) fn handovers_keep_to_the_firewall(site: &mut Site) {
    for node in NODES {
        set_rules(site, node, &admit_one_client(site));
    }
    let denied = add_client(site, 94);
    for preamble in [Preamble::ClientHello, Preamble::None] {
        let route = Route::with_preamble(site, preamble).with_servers(site);
        route.serve(site);
        for family in FAMILIES {
            let connection = route.connect(family);
            route.handed_over(site, connection.client);
            Connection::open_with(preamble, route.target(family), denied[family]).expect_err("it is rejected");
        }
    }
}

/// Another table has the name that the node's would get.
pub(crate) fn node_without_its_table_proxies_and_says_why(site: &mut Site) {
    let change_tables = |verb: &str| {
        for node in NODES {
            let table = json!({"family": "ip", "name": format!("guideway-{} ", site.lab.pid(node))});
            let commands = json!({"nftables": [{verb: {"table": table}}]});
            site.lab.must(node, &format!("nft --json '{commands}'"));
        }
    };
    wait::until("the tables of earlier routes are gone", || {
        let tables = NODES.map(|node| site.lab.must(node, "nft list tables")).concat();
        (!tables.contains("guideway")).then_some(()).ok_or(tables)
    });
    change_tables("add");
    let route = Route::new(site, "TCP", Mode::Proxy);
    route.apply(site);
    site.wait_for_status("the node cannot create its nftables table", true);
    route.wait_for_all(IPV4, "Proxy", |greeting| Mode::of(greeting.peer.ip()) == Mode::Proxy);
    change_tables("delete");
    wait_for_mode(site, &route, Mode::Nat, "");
}

/// The settings that `import keepalived` gives a virtual server with NAT.
pub(crate) fn preserved_client_address_keeps_to_the_firewall(site: &mut Site) {
    let mut route = Route::new(site, "TCP", Mode::Nat);
    (route.inherits_mode, route.preserves_client_address) = (true, true);
    for node in NODES {
        set_rules(site, node, &admit_one_client(site));
    }
    let clients = site.host(OUTSIDE);
    without_serving(&add_client(site, 94).map(|denied| Visit::new(&route, denied)), || {
        route.apply(site);
        (site.lab.api(1)).wait_condition(&route.gateway(), "Programmed", "True");
        site.configure(&ENDPOINTS, "");
        // An address that answers none of its clients is reported as blocked.
        for family in FAMILIES {
            route.wait_for_all(family, "the client's address", |greeting| {
                greeting.peer.ip() == clients[family]
            });
        }
        wait_for_survival(site, &route);
    });
}

pub(crate) fn firewall_that_drops_all_clients_is_named(site: &mut Site) {
    for node in NODES {
        set_rules(site, node, "tcp dport 6000-7400 drop; udp dport 6000-7400 drop");
    }
    let routes = ["TCP", "UDP"].map(|protocol| Route::new(site, protocol, Mode::Nat));
    let (api, client) = (site.lab.api(1), site.lab.v4(OUTSIDE));
    routes.iter().for_each(|route| route.apply(site));
    without_serving(&Visit::all(&routes, &[client]), || {
        for route in &routes {
            let rule = format!("{} dport {} accept", route.protocol.to_lowercase(), route.port);
            wait::until("the cause names the client and the rule", || {
                let message = api
                    .wait_parent_condition(&route.object(), HEALTHY, "False", "PortBlocked")
                    .message;
                let is_named = message.contains(&format!("the client {client}")) && message.contains(&rule);
                is_named.then_some(()).ok_or(message)
            });
        }
    });
    for node in NODES {
        set_rules(site, node, &admit_one_client(site));
    }
    // The clients that the firewall is meant to refuse are no problem.
    without_serving(&Visit::all(&routes, &add_client(site, 95)[..1]), || {
        for route in &routes {
            route.wait_for_all(IPV4, "NAT", |greeting| Mode::of(greeting.peer.ip()) == Mode::Nat);
            api.wait_parent_condition(&route.object(), HEALTHY, "True", "Healthy");
            wait_for_survival(site, route);
        }
    });
}

/// As with an output chain that accepts only tracked connections.
pub(crate) fn firewall_that_drops_output_to_loopback_makes_auto_proxy(site: &mut Site) {
    let mut route = Route::served(site, "TCP", Mode::Nat);
    site.gather_on(1);
    set_table(
        site,
        1,
        "chain output { type filter hook output priority 0; ct state untracked oif lo drop; }",
    );
    route.mode = Mode::Proxy;
    route.connect(IPV4).assert_echoes(100);
    wait::until("the reason", || {
        route.try_connect(IPV4).map_err(|error| error.to_string())?;
        let status = site.lab.guideway(1, "get tcproutes -o yaml")?;
        status.contains("`oif lo accept`").then_some(()).ok_or(status)
    });
    site.lab.must(1, "nft delete table inet strict");
    wait_for_mode(site, &route, Mode::Nat, "");
}

/// SYNPROXY answers in the listener's place, and connects to the proxy itself.
pub(crate) fn clients_of_synproxy_are_served(site: &mut Site) {
    let mut route = Route::served(site, "TCP", Mode::Nat);
    site.gather_on(1);
    let port = route.port;
    let chains = format!(
        "chain raw {{ type filter hook prerouting priority raw; iif eth0 tcp dport {port} tcp flags syn notrack; }}; \
         chain input {{ type filter hook input priority 0; \
         tcp dport {port} ct state invalid,untracked synproxy mss 1400 wscale 7 timestamp sack-perm; }}"
    );
    let set_loose = |value| {
        site.lab.must(
            1,
            &format!("echo {value} >/proc/sys/net/netfilter/nf_conntrack_tcp_loose"),
        )
    };
    set_table(site, 1, &chains);
    set_loose(0);
    route.mode = Mode::Proxy;
    for family in FAMILIES {
        route.connect(family).assert_echoes(1000);
    }
    set_loose(1);
}
