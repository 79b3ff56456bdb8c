//! Promise: with the output of `guideway bgp-config`, a router spreads an address over exactly the nodes that can serve it.
//!
//! Needs root, which makes network namespaces, and BIRD, and FRR, and the tools: ip, nft.

use std::net::IpAddr;

use guideway_chaos_tests::lab::bgp::{self, wait_next_hops};
use guideway_chaos_tests::lab::service::{self, Flows, Servers};
use guideway_chaos_tests::lab::{Lab, NODES};
use guideway_chaos_tests::{manifest, wait};
use rustix::process::Signal;
use serde_json::json;

pub(crate) fn bird_announces_the_nodes_that_can_serve(lab: &mut Lab) {
    router_follows_the_nodes(lab, "bird");
}

pub(crate) fn frr_announces_the_nodes_that_can_serve(lab: &mut Lab) {
    router_follows_the_nodes(lab, "frr");
}

fn router_follows_the_nodes(lab: &mut Lab, format: &str) {
    let no_pool = lab.guideway(1, &format!("bgp-config --format {format}"));
    assert!(
        no_pool.as_ref().is_err_and(|text| text.contains("no IPAddressPool")),
        "{no_pool:?}"
    );
    let addresses: [IpAddr; 2] = ["203.0.113.5", "2001:db8:ff::10"].map(|text| text.parse().expect("an address"));
    let ranges = ["203.0.113.5-203.0.113.9", "2001:db8:ff::10/124"].map(str::to_owned);
    lab.api(1)
        .apply(&manifest::address_pool("routed", &ranges, json!({"announce": "BGP"})));
    let servers = Servers::start(lab);
    let gateway = servers.expose(lab, "main", json!([{"type": "IPAddress"}, {"type": "IPAddress"}]));
    // An address on loopback that is in no pool must not be exported.
    lab.boxes().ip(1, "addr replace 203.0.113.10/32 dev lo");
    let _speakers = bgp::start(lab, [format; 3]);
    lab.api(1).wait_condition(&gateway, "Programmed", "True");
    addresses
        .iter()
        .for_each(|address| wait_next_hops(lab, *address, &NODES));
    assert_eq!(
        bgp::next_hops(lab, "203.0.113.10".parse().expect("an address")),
        [0_u8; 0]
    );

    let mut flows = addresses.map(|address| Flows::open(lab, address, 40));
    wait::until("ECMP has given every node flows", || {
        let nodes = lab.api(1).nodes()?;
        nodes
            .iter()
            .all(|node| node.object["status"]["sessions"].as_u64() > Some(0))
            .then_some(())
            .ok_or(format!("{nodes:?}"))
    });
    let mut served_by = |lab: &Lab, nodes: &[u8]| {
        for (address, flows) in addresses.into_iter().zip(&mut flows) {
            wait_next_hops(lab, address, nodes);
            flows.assert_kept(lab);
            service::connect(lab, address);
        }
    };

    let drain = manifest::node_drain("box-1");
    lab.api(2).apply(&drain);
    served_by(lab, &[2, 3]);
    lab.api(2).wait_condition(&drain, "Drained", "True");
    lab.api(2).delete(&drain);
    served_by(lab, &NODES);

    // Only the daemons' traffic is lost, so nothing else tells the node.
    let rule = "add table inet faults; add chain inet faults input { type filter hook input priority 0; }; \
                add rule inet faults input udp dport 3784 drop; add rule inet faults input tcp sport 179 drop; \
                add rule inet faults input tcp dport 179 drop";
    wait_for_bgp_problems(lab, &[]);
    lab.must(2, &format!("nft '{rule}'"));
    served_by(lab, &[1, 3]);
    wait_for_bgp_problems(lab, &["box-2"]);
    lab.must(2, "nft delete table inet faults");
    served_by(lab, &NODES);
    wait_for_bgp_problems(lab, &[]);

    // The link stays up, so only BFD can tell before the hold time.
    ["ingress", "egress"]
        .iter()
        .for_each(|direction| lab.drop_frames("port2", direction));
    served_by(lab, &[1, 3]);
    lab.pass_frames();
    served_by(lab, &NODES);

    lab.process(3).signal(Signal::STOP);
    served_by(lab, &[1, 2]);
    lab.end(2, Signal::KILL);
    served_by(lab, &[1]);
    lab.process(3).signal(Signal::CONT);
    served_by(lab, &[1, 3]);
}

fn wait_for_bgp_problems(lab: &Lab, expected: &[&str]) {
    wait::until(&format!("{expected:?} report BgpSessionsDown"), || {
        let mut nodes = lab.api(1).nodes()?;
        nodes.retain(|node| {
            node.object["status"]["hostProblems"]
                .to_string()
                .contains("BgpSessionsDown")
        });
        let found: Vec<_> = nodes.iter().map(|node| &node.object["metadata"]["name"]).collect();
        (found == expected).then_some(()).ok_or(format!("{found:?}"))
    });
}
