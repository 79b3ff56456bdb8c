//! Promise: a Layer 2 address has exactly one owner whatever happens to a node or a link, and UDP flows keep their endpoints.
//! `bench/run.sh failover` measures how long each takes.
//!
//! Needs root, which makes network namespaces, and systemd, and the tools: ip, nft.

use std::io::Read;
use std::net::IpAddr;

use guideway_chaos_tests::api::collection_of;
use guideway_chaos_tests::lab::service::{self, Flows, Servers};
use guideway_chaos_tests::lab::{Lab, NODES, OUTSIDE, name, others};
use guideway_chaos_tests::{manifest, samples, wait};
use rustix::process::Signal;
use serde_json::{Value, json};

/// A lab with an IPv4 and an IPv6 address, and flows through both.
struct Scene<'a> {
    addresses: [IpAddr; 2],
    flows: Vec<Flows>,
    servers: Servers,
    lab: &'a mut Lab,
}

impl Scene<'_> {
    fn start(lab: &mut Lab) -> Scene<'_> {
        lab.add_pool();
        let servers = Servers::start(lab);
        let addresses = [lab.v4(100), lab.v6(0x100)];
        let gateway = servers.expose(
            lab,
            "main",
            json!([{"type": "IPAddress"}, {"type": "NamedAddress", "value": "public"}]),
        );
        lab.api(1).wait_condition(&gateway, "Programmed", "True");
        let shown = addresses.map(|address| json!({"type": "IPAddress", "value": address}));
        assert_eq!(lab.api(1).read(&gateway)["status"]["addresses"], json!(shown));
        let flows = addresses.iter().map(|address| Flows::open(lab, *address, 20)).collect();
        Scene {
            addresses,
            flows,
            servers,
            lab,
        }
    }

    fn gather_on(&self, node: u8) {
        self.addresses
            .iter()
            .for_each(|address| self.lab.move_to(*address, node));
    }

    /// Waits until each address is on exactly one of these nodes and carries traffic; returns the owners.
    fn served_by(&mut self, nodes: &[u8]) -> [u8; 2] {
        let owners = self.addresses.map(|address| self.lab.sole_owner(address, nodes));
        self.flows.iter_mut().for_each(|flows| flows.assert_kept(self.lab));
        self.addresses
            .iter()
            .for_each(|address| drop(service::connect(self.lab, *address)));
        owners
    }

    /// Waits until all nodes are back, and checks that the addresses stayed with these owners, for this reason.
    fn assert_stayed(&mut self, owners: [u8; 2], reason: &str) {
        for (address, owner) in self.addresses.into_iter().zip(owners) {
            let (found, status) = self.lab.settled(address);
            assert_eq!(
                (found, &status["lastMove"]["reason"]),
                (owner, &json!(reason)),
                "{status}"
            );
        }
        self.served_by(&owners);
    }
}

pub(crate) fn addresses_survive_a_power_cut_of_the_leader_and_of_a_follower(lab: &mut Lab) {
    let mut scene = Scene::start(lab);
    // The flows now differ from the tables, so only their pins keep them.
    scene.lab.api(1).apply(&manifest::weighted_backend(
        "udp",
        scene.servers.udp.iter().copied().zip([1, 1, 1, 30]),
    ));
    for is_leader in [true, false] {
        let leader = scene.lab.leader();
        let victim = if is_leader { leader } else { others(leader)[0] };
        scene.gather_on(victim);
        scene.served_by(&[victim]);
        scene.lab.cut_power(victim);
        let owners = scene.served_by(&others(victim));
        scene.lab.power_on(victim);
        scene.assert_stayed(owners, "OwnerLost");

        let api = scene.lab.api(owners[0]);
        let moved = format!(
            "{} moved from node {} to node {}: OwnerLost",
            scene.addresses[0],
            name(victim),
            name(owners[0])
        );
        let events = api.list("/api/v1/events", 500).expect("events");
        assert!(
            events.iter().any(|event| event["type"] == "Warning"
                && event["message"].as_str().is_some_and(|text| text.starts_with(&moved))),
            "{events:?}"
        );
        let metrics = api.get("/metrics").expect("metrics").text();
        assert!(samples::sum(&metrics, "guideway_vip_moves_total", &[("reason", "OwnerLost")]) >= 1.0);
    }
}

pub(crate) fn a_killed_or_frozen_process_loses_its_addresses(lab: &mut Lab) {
    let mut scene = Scene::start(lab);
    scene.lab.assert_sandboxed(1);

    scene.gather_on(1);
    scene.lab.signal(1, Signal::STOP);
    let owners = scene.served_by(&[2, 3]);
    scene.lab.signal(1, Signal::CONT);
    scene.assert_stayed(owners, "OwnerLost");

    scene.gather_on(2);
    scene.lab.end(2, Signal::KILL);
    let owners = scene.served_by(&[1, 3]);
    scene.lab.run(2);
    scene.assert_stayed(owners, "OwnerLost");
}

pub(crate) fn a_cut_or_one_way_link_leaves_one_owner(lab: &mut Lab) {
    let mut scene = Scene::start(lab);
    for directions in [&["ingress", "egress"][..], &["ingress"], &["egress"]] {
        scene.gather_on(1);
        directions
            .iter()
            .for_each(|direction| scene.lab.drop_frames("port1", direction));
        let owners = scene.served_by(&[2, 3]);
        scene.lab.pass_frames();
        scene.assert_stayed(owners, "OwnerLost");
    }
}

pub(crate) fn an_owner_that_is_cut_from_raft_serves_until_it_hands_over(lab: &mut Lab) {
    let mut scene = Scene::start(lab);
    scene.gather_on(1);
    scene.lab.boxes().on_switch("ip link set second1 down");
    scene.served_by(&NODES);
    let owners = scene.served_by(&[2, 3]);
    scene.lab.boxes().on_switch("ip link set second1 up");
    scene.assert_stayed(owners, "OwnerBehind");
}

pub(crate) fn one_survivor_serves_everything_also_after_a_cold_start(lab: &mut Lab) {
    let mut scene = Scene::start(lab);
    scene.lab.move_to(scene.addresses[0], 1);
    scene.lab.move_to(scene.addresses[1], 2);
    scene.lab.cut_power(1);
    scene.lab.cut_power(2);
    scene.served_by(&[3]);
    wait::until("the survivor lists itself as the owner", || {
        let table = scene.lab.guideway(3, "address list")?;
        (table.matches(" box-3 ").count() == 2).then_some(()).ok_or(table)
    });

    scene.lab.cut_power(3);
    // Nothing that it knew of its neighbours survives, and no client asks for the addresses.
    scene.lab.boxes().ip(3, "neigh flush all");
    scene.lab.power_on(3);
    scene
        .lab
        .boxes()
        .ip(3, &format!("route add default via {}", scene.lab.v4(OUTSIDE)));
    scene.served_by(&[3]);

    scene.lab.power_on(1);
    scene.lab.power_on(2);
    scene.assert_stayed([3, 3], "OwnerLost");
}

pub(crate) fn blocked_heartbeats_are_reported_and_failover_still_works(lab: &mut Lab) {
    let mut scene = Scene::start(lab);
    scene.gather_on(1);
    for node in NODES {
        scene.lab.must(node, "nft 'add table inet f; add chain inet f i { type filter hook input priority 0; }; add rule inet f i udp dport 7446 drop'");
    }
    for address in scene.addresses {
        let condition = scene
            .lab
            .api(1)
            .wait_condition(&manifest::floating_address(address), "FailoverReady", "False");
        assert_eq!(condition.reason, "HeartbeatsBlocked", "{condition:?}");
    }
    wait::until("check-host names it", || {
        let (Ok(text) | Err(text)) = scene.lab.guideway(2, "check-host");
        text.contains("CHANGE  failover heartbeats: no heartbeats pass")
            .then_some(())
            .ok_or(text)
    });
    scene.served_by(&[1]);
    scene.lab.cut_power(1);
    scene.served_by(&[2, 3]);
}

pub(crate) fn without_cap_bpf_a_drain_or_stop_moves_addresses_first_and_resets_connections(lab: &mut Lab) {
    // With it they would get a second chance: see forwarding_second_chance.rs.
    let mut scene = Scene::start(lab);
    scene.gather_on(1);
    scene.served_by(&[1]);
    let sessions = [0, 0, 1].map(|family| service::connect(scene.lab, scene.addresses[family]));
    let (api, drain) = (scene.lab.api(2), manifest::node_drain("box-1"));
    let reset = |count: u8| format!("{count} be reset because their floating address leaves the node");
    wait::until("dry runs count the connections", || {
        let moved = scene
            .lab
            .guideway(2, &format!("address move {} --dry-run", scene.addresses[0]))?;
        let drained = scene.lab.guideway(2, &format!("apply --dry-run -f - <<<'{drain}'"))?;
        (moved.contains(&reset(2)) && drained.contains(&reset(3)))
            .then_some(())
            .ok_or(moved + &drained)
    });
    scene.served_by(&[1]);

    api.apply(&drain);
    api.wait_condition(&drain, "Drained", "True");
    for session in sessions {
        // The old owner resets it while it still has the address, so a client that only reads finds out too.
        let error = session.into_stream().read(&mut [0]).expect_err("a reset");
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    }
    let owners = scene.served_by(&[2, 3]);
    let refusal = scene
        .lab
        .guideway(2, &format!("address move {} --to box-1", scene.addresses[0]));
    assert!(
        refusal.as_ref().is_err_and(|text| text.contains("it is drained")),
        "{refusal:?}"
    );
    api.delete(&drain);
    scene.assert_stayed(owners, "Drained");

    scene.gather_on(3);
    scene.lab.end(3, Signal::TERM);
    assert!(
        scene
            .addresses
            .iter()
            .all(|address| !scene.lab.boxes().has_address(3, *address))
    );
    let owners = scene.served_by(&[1, 2]);
    scene.lab.run(3);
    scene.assert_stayed(owners, "Shutdown");
    let listed: Vec<Value> = api
        .list(&collection_of(&manifest::floating_address(scene.addresses[0])), 10)
        .expect("a list");
    assert!(
        listed.iter().all(|address| address["spec"]["moveTo"].is_null()),
        "{listed:?}"
    );
    assert_forwarding_is_refused(scene.lab);
}

fn assert_forwarding_is_refused(lab: &Lab) {
    let (api, route) = (lab.api(1), manifest::tcp_route_to_backend("main", "main", "tcp", "tcp"));
    let mode = json!({"forwarding": {"mode": "NAT"}});
    api.apply(&manifest::backend_traffic_policy("main", "TCPRoute", "main", mode));
    let found = api.wait_parent_condition(&route, "guideway.dev/Healthy", "False", "PortNotBound");
    assert!(
        found.message.contains("cannot forward") && found.message.contains("CAP_BPF"),
        "{found:?}"
    );
}
