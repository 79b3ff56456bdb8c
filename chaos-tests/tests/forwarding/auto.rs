//! Promise: with one pool in mode Auto and no source addresses, connections survive their node wherever NAT works. Everything else is
//! proxied, and its status says why.
//!
//! Needs root, BIRD and the tools: ip, nft.

use std::collections::BTreeSet;
use std::time::Duration;

use guideway_chaos_tests::http::Watch;
use guideway_chaos_tests::lab::load::Load;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site, VICTIM};
use guideway_chaos_tests::scenario::Fault;
use guideway_chaos_tests::{api, wait};
use serde_json::json;

const SURVIVES: &str = "guideway.dev/SurvivesNodeLoss";

/// Far longer than a failover and the retransmission backoff that follows it.
const TIMEOUT: Duration = Duration::from_secs(30);

#[track_caller]
pub(crate) fn wait_for_mode(site: &Site, route: &Route, mode: Mode, detail: &str) {
    let (api, status) = (
        site.lab.api(site.lab.running()[0]),
        if mode == Mode::Nat { "True" } else { "False" },
    );
    // A node that has the route before its address reports another cause at first.
    wait::until(&format!("{detail:?} in the condition of {}", route.name), || {
        let found = api.wait_parent_condition(&route.object(), SURVIVES, status, mode.name());
        found.message.contains(detail).then_some(()).ok_or(found.message)
    });
    route.wait_for_all(IPV4, mode.name(), |greeting| Mode::of(greeting.peer.ip()) == mode);
}

pub(crate) fn one_address_survives_an_upgrade_and_a_power_cut(site: &mut Site, fault: Fault<'_, Site>) {
    let tcp = Route::served(site, "TCP", Mode::Nat);
    let mut load = Load::new(TIMEOUT);
    site.wait_for_members();
    site.gather_on(VICTIM);
    wait_for_mode(site, &tcp, Mode::Nat, "");
    assert_eq!(tcp.connect(IPV4).greeting.peer.ip(), site.addresses[IPV4]);
    load.add(std::slice::from_ref(&tcp), 40);
    // The upgrade begins before the other nodes have switched this route to NAT.
    let routes = [tcp, Route::served(site, "UDP", Mode::Nat)];
    load.add(&routes, 0);
    site.lab.upgrade(VICTIM);
    // Each new session must have NAT at the first attempt.
    load.add(&routes, 4);
    load.assert_progress("after the upgrade");
    fault.inject(site);
    load.add(&routes, 4);
    load.assert_progress("after the power cut");
    load.finish();
}

pub(crate) fn auto_falls_back_to_the_proxy_and_says_why(site: &mut Site) {
    let block = format!(
        "nft 'add table ip faults; add chain ip faults input {{ type filter hook input priority 0; }}; \
         add rule ip faults input ip saddr {} drop'",
        site.addresses[IPV4]
    );
    site.lab.must(ENDPOINTS[0], &block);
    let [mut tcp, udp] = ["TCP", "UDP"].map(|protocol| Route::new(site, protocol, Mode::Proxy));
    [&tcp, &udp].iter().for_each(|route| route.apply(site));
    site.lab.api(1).wait_condition(&tcp.gateway(), "Programmed", "True");
    let mut proxied = tcp.connect(IPV4);
    for route in [&tcp, &udp] {
        wait_for_mode(site, route, Mode::Proxy, "not the NAT source address");
    }
    let mut flow = udp.flow(IPV4);
    assert!(
        !site
            .wait_for_status("No listener has a problem", true)
            .contains("Problems:")
    );
    let rules = site
        .lab
        .guideway(1, "egress-policy --format nftables --port 1")
        .expect("rules");
    assert!(rules.contains(&site.addresses[IPV4].to_string()), "{rules}");

    site.lab.must(ENDPOINTS[0], "nft delete table ip faults");
    [&tcp, &udp]
        .iter()
        .for_each(|route| wait_for_mode(site, route, Mode::Nat, ""));
    site.wait_for_status(
        "yes (NAT), but 1 open connection is proxied, and would not survive",
        true,
    );
    proxied.assert_echoes(64);
    flow.assert_kept(64);
    let mut forwarded = tcp.try_connect(IPV4).expect("a connection");

    tcp.policy = json!({"tcpKeepalive": {"probes": 3}});
    tcp.apply(site);
    wait_for_mode(site, &tcp, Mode::Proxy, "tcpKeepalive");
    let status = site.wait_for_status("survive the loss of a node: 1 of 2.", true);
    for part in [
        format!("needs the proxy; remove it\n    TCPRoute default/{}\n", tcp.name),
        format!("yes (NAT)\n    UDPRoute default/{}\n", udp.name),
    ] {
        assert!(status.contains(&part), "no {part:?} in {status}");
    }
    let routes = site.lab.guideway(1, "get tcproutes -o wide").expect("routes");
    assert!(routes.contains("tcpKeepalive"), "{routes}");
    // Each session has the answer of its own mode, whatever the route's is by now.
    for (client, answer) in [(proxied.client, "no:Proxy"), (forwarded.client, "yes")] {
        tcp.session(site, client);
        let sessions = site.lab.guideway(1, "sessions list -o wide").expect("sessions");
        let line = sessions.lines().find(|line| line.contains(&format!("{client} ")));
        // The last two columns are SURVIVES and SOURCE.
        let survives = line.and_then(|line| line.split_whitespace().nth_back(1));
        assert_eq!(survives, Some(answer), "{sessions}");
    }
    forwarded.assert_echoes(64);
    tcp.policy = json!({});
    tcp.apply(site);
    wait_for_mode(site, &tcp, Mode::Nat, "");

    // An explicit Proxy overrides the pool, and so does an ExposurePolicy without NAT.
    tcp.inherits_mode = false;
    tcp.serve(site);
    site.lab.api(1).apply(&json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "ExposurePolicy", "metadata": {"name": "proxy", "namespace": "default"},
        "spec": {"forwardingModes": ["Proxy"]},
    }));
    udp.wait_for_all(IPV4, "Proxy", |greeting| Mode::of(greeting.peer.ip()) == Mode::Proxy);
}

pub(crate) fn expose_prints_the_mode_in_force(site: &mut Site) {
    let route = Route::new(site, "TCP", Mode::Nat);
    let _local = route.start_server(site, 2, route.port + 1);
    let expose = |host: u8, port: u16, flags: &str| {
        let (address, to) = (site.addresses[IPV4], site.lab.v4(host));
        let line = format!(
            "expose db --address {address} --port {} --to {to}:{port} {flags}",
            route.port
        );
        site.lab.guideway(1, &line).expect("served")
    };
    for (host, port, flags, mode, answer) in [
        (ENDPOINTS[0], route.port, "--forwarding NAT", Mode::Nat, "yes (NAT)"),
        (
            ENDPOINTS[0],
            route.port,
            "--forwarding Proxy",
            Mode::Proxy,
            "other than Proxy",
        ),
        (ENDPOINTS[0], route.port, "--reset forwarding", Mode::Nat, "yes (NAT)"),
        (2, route.port + 1, "", Mode::Nat, "yes (NAT)"),
    ] {
        let output = expose(host, port, flags);
        assert!(output.contains(answer), "{flags}: {output}");
        let greeting = route.try_connect(IPV4).expect("a connection").greeting;
        assert_eq!(Mode::of(greeting.peer.ip()), mode, "{flags}");
    }
}

/// There are more of them than a node probes in one round, and their probes come first.
pub(crate) fn switched_off_endpoints_keep_no_other_route_proxied(site: &mut Site) {
    let (off, port) = (site.lab.v4(ENDPOINTS[0]), site.ports());
    site.lab.must(
        ENDPOINTS[0],
        "nft 'add table ip off; add chain ip off input { type filter hook input priority 0; }; \
         add rule ip off input tcp dport 100-999 drop'",
    );
    let servers = String::from_iter((100..1000).map(|port| format!(" --to {off}:{port}")));
    let address = site.addresses[IPV4];
    let line = format!("expose off --address {address} --port {port} --allow any --check none --no-wait{servers}");
    site.lab.guideway(1, &line).expect("a service");
    let route = Route::new(site, "TCP", Mode::Nat);
    route.apply(site);
    wait_for_mode(site, &route, Mode::Nat, "");
    site.lab.guideway(1, "delete exposedservice off").expect("deleted");
    site.lab.must(ENDPOINTS[0], "nft delete table ip off");
}

/// The standby nodes switch to NAT after the owner, while the next routes are added.
pub(crate) fn survival_condition_does_not_flap(site: &mut Site) {
    let (api, routes) = (site.lab.api(1), [(); 6].map(|()| Route::new(site, "TCP", Mode::Nat)));
    routes[0].serve(site);
    let collection = api::collection_of(&routes[0].object());
    let mut watch = Watch::open(&api.url(&format!("{collection}?watch=true"))).expect("a watch");
    let mut surviving = BTreeSet::new();
    for route in &routes[1..] {
        // The owner of a second address would hide the gap.
        let mut objects = route.objects();
        let gateway = objects.iter_mut().find(|object| object["kind"] == "Gateway");
        gateway.expect("a Gateway")["spec"]["addresses"] = json!([{"value": site.addresses[IPV4]}]);
        api.apply_together(&objects);
        while !surviving.contains(&route.name) {
            let object = watch.event().expect("an event")["object"].take();
            let (name, generation) = (&object["metadata"]["name"], &object["metadata"]["generation"]);
            let name = name.as_str().expect("a name");
            match api::condition_of(&object["status"]["parents"][0]["conditions"], SURVIVES, generation) {
                Some(found) if found.status == "True" && name != routes[0].name => {
                    _ = surviving.insert(name.to_owned())
                }
                found => assert!(!surviving.contains(name), "{name} is back at {found:?}"),
            }
        }
    }
}
