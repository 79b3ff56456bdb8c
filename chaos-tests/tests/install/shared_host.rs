//! Promise: a node works beside firewalls, VPNs, network managers and other tc programs, and takes no port of the host's services.
//!
//! Needs root, which makes network namespaces, and the tools: ip, nft.

use std::io::ErrorKind;

use guideway_chaos_tests::lab::NODES;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site};
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::clients;
use guideway_chaos_tests::workload::servers::{BULK, SMALL};
use rustix::process::Signal;
use serde_json::json;

const REPAIRS: &str = "guideway_forwarding_host_repairs_total";

/// Opens proxied connections on one node, and uses them after the addresses have moved to another.
fn assert_second_chance(site: &Site, route: &Route, (from, to): (u8, u8), meanwhile: impl FnOnce()) {
    site.gather_on(from);
    let mut connections = FAMILIES.map(|family| route.connect(family));
    meanwhile();
    site.gather_on(to);
    wait::until("the previous owner has released the addresses", || {
        let holders = site.addresses.map(|address| site.lab.holders(address));
        if holders == [[to]; 2] {
            Ok(())
        } else {
            Err(format!("{holders:?}"))
        }
    });
    connections
        .iter_mut()
        .for_each(|connection| connection.assert_echoes(SMALL.bytes));
}

pub(crate) fn reverse_path_filters_that_use_the_mark_drop_nothing(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::Proxy);
    for node in NODES {
        // What wg-quick sets, and the rule of firewalld's IPv6_rpfilter.
        site.lab.must(
            node,
            "cd /proc/sys/net/ipv4/conf/all; echo 1 >src_valid_mark; echo 1 >rp_filter
             nft 'add table ip6 host; add chain ip6 host early { type filter hook prerouting priority 0; }; \
             add rule ip6 host early meta l4proto tcp fib saddr . mark . iif oif missing drop'",
        );
    }
    assert_second_chance(site, &route, (1, 2), || {});
}

pub(crate) fn removed_filters_rules_and_routes_are_restored(site: &mut Site) {
    let [proxied, forwarded] = [Mode::Proxy, Mode::Nat].map(|mode| Route::served(site, "TCP", mode));
    site.gather_on(1);
    assert_eq!(site.sample(&NODES, REPAIRS, &[]), 0.0, "nothing has been removed yet");
    assert_second_chance(site, &proxied, (1, 2), || {
        site.lab.must(
            1,
            "tc qdisc del dev lo clsact; tc qdisc del dev eth0 clsact; ip -4 rule del pref 25; ip -6 rule del pref 25",
        );
        site.lab.must(
            1,
            &format!("ip route del local {} dev lo table 26487", site.addresses[IPV4]),
        );
        site.wait_sample(&[1], REPAIRS, &[("object", "filter")], 2.0);
        site.wait_sample(&[1], REPAIRS, &[("object", "routing")], 3.0);
        forwarded.connect(IPV4).assert_echoes(SMALL.bytes);
    });
}

pub(crate) fn foreign_tcx_program_is_overtaken(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::Nat);
    site.gather_on(1);
    let mut connection = route.connect(IPV4);
    // Without TCX the same takes a filter, which cannot be overtaken.
    if !site.lab.tcx(1, "first eth0") {
        site.lab
            .must(1, crate::kernels::FOREIGN_FILTER.replace("DEVICE", "eth0").as_str());
        site.wait_for_takeover(&[2, 3]);
    } else {
        site.wait_sample(&[1], REPAIRS, &[("object", "order")], 1.0);
    }
    connection.assert_echoes(SMALL.bytes);
    route.connect(IPV4);
}

pub(crate) fn killed_node_resets_nothing_beside_a_tcx_program(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::Nat);
    site.gather_on(1);
    let mut connection = route.connect(IPV4);
    site.lab.end(1, Signal::KILL);
    // The first packets still reach node 1.
    clients::echo(&mut connection.stream, 1, BULK.bytes).expect("an echo");
    site.lab.run(1);
    site.gather_on(1);
    connection.assert_echoes(SMALL.bytes);
}

pub(crate) fn vpn_that_starts_later_captures_no_second_chance(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::Proxy);
    assert_second_chance(site, &route, (1, 2), || site.lab.restart_vpn(1));

    site.lab.must(1, "ip rule add pref 1 table main");
    let status = site.wait_for_status("node box-1: SecondChanceUnavailable", true);
    assert!(status.contains("another routing rule captures"), "{status}");
    site.lab.must(1, "ip rule del pref 1");
}

pub(crate) fn host_service_keeps_its_port_and_its_firewall(site: &mut Site) {
    let _keeps_the_addresses = Route::served(site, "TCP", Mode::Nat);
    site.gather_on(1);
    let route = Route::new(site, "TCP", Mode::Proxy);
    let service = route.start_server(site, 1, route.port);
    route.apply(site);
    let assert_reaches_host =
        |route: &Route| assert_eq!(route.probe(IPV4, route.port).map(|greeting| greeting.endpoint), Ok(1));
    wait::until("the bind has failed", || {
        assert_reaches_host(&route);
        let status = site.lab.guideway(1, "status")?;
        if status.contains("EADDRINUSE") {
            Ok(())
        } else {
            Err(status)
        }
    });
    assert_reaches_host(&route);
    drop(service);
    site.lab.upgrade(1);
    let service = route.start_server(site, 1, route.port);
    site.gather_on(1);
    assert_reaches_host(&route);
    drop(service);
    let mut objects = route.objects();
    objects[1]["metadata"]["annotations"] = json!({"guideway.dev/retry-bind": "1"});
    site.lab.api(1).apply_together(&objects);
    site.lab.api(1).wait_condition(&route.gateway(), "Programmed", "True");
    route.serve(site);
    let later = site
        .lab
        .inside(1, || std::net::TcpListener::bind(("0.0.0.0", route.port)));
    assert_eq!(later.err().map(|error| error.kind()), Some(ErrorKind::AddrInUse));
    assert_tenants_cannot_reach_the_host(site);

    // The proxy binds only the first port of so long a range.
    let range = Route::new(site, "TCP", Mode::Nat);
    let port = range.port + 1500;
    let _servers = ENDPOINTS.map(|number| range.start_server(site, number, port));
    range.serve(site);
    range.apply_client_policy(site, json!({"portRange": {"start": range.port, "end": port}}));
    wait::until("the range is forwarded", || range.probe(IPV4, port));
    let _service = range.start_server(site, 1, port);
    for family in FAMILIES {
        assert_eq!(range.probe(family, port).map(|greeting| greeting.endpoint), Ok(1));
    }
}

/// The cluster knows neither a node's IPv6 address nor one that it gets later.
fn assert_tenants_cannot_reach_the_host(site: &Site) {
    let second = site.lab.v4(77);
    let routes = [("TCP", site.host(1)[1]), ("UDP", site.host(1)[1]), ("TCP", second)].map(|(protocol, address)| {
        let mut route = Route::without_servers(site, protocol, Mode::Proxy);
        let port = site.ports();
        (route.endpoints, route.endpoint_port) = (vec![(address, 1)], Some(port));
        if protocol == "TCP" {
            route.policy = json!({"healthCheck": {"active": {"type": "TCP"}}});
        }
        route.servers.insert(1, route.start_server(site, 1, port));
        route.apply(site);
        route
    });
    site.gather_on(1);
    let restrict = |spec| {
        let metadata = json!({"name": "tenant", "namespace": "default"});
        let policy = json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "ExposurePolicy", "metadata": metadata, "spec": spec});
        site.lab.api(1).apply(&policy);
    };
    let wait_refused = |endpoints: f64, checks: f64| {
        let refused =
            || ["endpoints", "checks"].map(|what| site.sample(&[1], &format!("guideway_node_{what}_refused"), &[]));
        wait::until_equal("the refused addresses and checks", &[endpoints, checks], refused);
    };
    let everywhere = ["0.0.0.0/0", "::/0"];
    restrict(json!({"endpointAddresses": everywhere}));
    wait_refused(1.0, 1.0);
    site.lab.must(1, &format!("ip address add {second}/32 dev eth0"));
    wait_refused(2.0, 2.0);
    for route in &routes {
        wait::until("the session is rejected", || match route.probe(IPV4, route.port) {
            Ok(greeting) => Err(format!("{greeting:?}")),
            Err(_) => Ok(()),
        });
    }
    restrict(json!({"endpointAddresses": everywhere, "allowNodeEndpoints": true}));
    wait_refused(0.0, 0.0);
    for route in &routes {
        wait::until("the policy was all that stood in the way", || {
            route.probe(IPV4, route.port)
        });
    }
}
