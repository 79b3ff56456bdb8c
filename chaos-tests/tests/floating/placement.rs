//! Promise: with `placement`, addresses spread evenly or follow a preference, and return after a stable period without losing a
//! connection. A flapping node attracts nothing.
//!
//! Needs root and the tools: ip, nft.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use guideway_chaos_tests::lab::load::Load;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::service::{self, Servers};
use guideway_chaos_tests::lab::site::Site;
use guideway_chaos_tests::lab::{Lab, NODES, name};
use guideway_chaos_tests::{api, manifest, wait};
use rustix::process::Signal;
use serde_json::{Value, json};

fn set_placement(lab: &Lab, placement: &Value) {
    let path = api::path_of(&manifest::address_pool("public", &[], json!({})));
    let body = json!({"spec": {"placement": placement}}).to_string();
    wait::until("the pool is patched", || {
        let response = lab
            .api(1)
            .send_as("PATCH", &path, "application/merge-patch+json", body.as_bytes());
        let response = response.map_err(|error| error.to_string())?;
        (response.status == 200).then_some(()).ok_or_else(|| response.text())
    });
}

/// Waits until each node has two addresses, and one of the first three.
fn wait_until_spread(lab: &Lab, addresses: &[IpAddr]) {
    wait::until("the addresses are spread", || {
        let holders: Vec<Vec<u8>> = addresses.iter().map(|address| lab.holders(*address)).collect();
        let has_two = |node: &u8| holders.iter().filter(|nodes| nodes[..] == [*node]).count() == 2;
        let is_spread = NODES.iter().all(has_two) && BTreeSet::from_iter(&holders[..3]).len() == 3;
        is_spread
            .then_some(())
            .ok_or_else(|| format!("{holders:?}\n{}", lab.output()))
    });
}

pub(crate) fn addresses_spread_again_after_a_rolling_reboot(lab: &mut Lab) {
    let addresses: Vec<IpAddr> = (100..106).map(|last| lab.v4(last)).collect();
    let create = format!(
        "pool create public {}-{} --forwarding Proxy",
        addresses[0], addresses[5]
    );
    for (flags, error) in [
        ("--preferred-nodes box-9", "there is no node \"box-9\""),
        ("--failback-after 2s", "--spread"),
        ("--spread --failback-after 1ms", "must be between 1s and 168h"),
        ("--spread --announce BGP", "announce is Layer2 or Hook"),
        ("--announce Hook", "--hook"),
        ("--announce Hook --hook /bin/true", "the path belongs in failover.hooks"),
        ("--hook provider", "must only be set when announce is Hook"),
    ] {
        let refusal = lab.guideway(1, &format!("{create} {flags}")).expect_err(flags);
        assert!(refusal.contains(error), "{refusal}");
    }
    lab.guideway(1, &format!("{create} --spread --failback-after 2s"))
        .expect("a pool");
    let servers = Servers::start(lab);
    for (index, own) in [0..3, 3..4, 4..5, 5..6].into_iter().enumerate() {
        let entries = addresses[own].iter().map(|address| json!({"value": address}));
        servers.expose(lab, &format!("gateway-{index}"), entries.collect());
    }
    wait_until_spread(lab, &addresses);
    let refusal = lab.guideway(1, &format!("address move {}", addresses[0]));
    assert!(
        refusal.as_ref().is_err_and(|text| text.contains("decides the owner")),
        "{refusal:?}"
    );

    set_placement(lab, &json!({"failbackAfter": "1h"}));
    for node in NODES {
        lab.end(node, Signal::TERM);
        lab.power_on(node);
        addresses.iter().for_each(|address| drop(lab.settled(*address)));
    }
    for address in &addresses {
        let (owner, status) = lab.settled(*address);
        assert_ne!(owner, 3, "the last node has not been up for an hour: {status}");
    }
    let mut sessions: Vec<_> = addresses
        .iter()
        .map(|address| service::connect(lab, *address))
        .collect();
    set_placement(lab, &json!({"failbackAfter": "2s"}));
    wait_until_spread(lab, &addresses);
    for session in &mut sessions {
        session
            .echo("after the moves")
            .expect("the proxied connection survives");
    }
}

/// Waits until a node has both addresses, because of the placement.
fn wait_for_failback(site: &Site, node: u8) {
    for address in site.addresses {
        wait::until(&format!("{address} returns to box {node}"), || {
            let (owner, status) = site.lab.settled(address);
            let has_returned = owner == node && status["lastMove"]["reason"] == "Placement";
            has_returned.then_some(()).ok_or_else(|| status.to_string())
        });
    }
}

pub(crate) fn failback_keeps_connections_and_waits_for_a_flapping_node(site: &mut Site) {
    // `failbackAfter`, less the time by which the leader's last sight of a fault may precede its repair.
    const LEAST_WAIT: Duration = Duration::from_secs(8 - 3);
    let forwarded = ["TCP", "UDP"].map(|protocol| Route::served(site, protocol, Mode::Nat));
    let proxied = [Route::served(site, "TCP", Mode::Proxy)];
    site.gather_on(1);
    set_placement(
        &site.lab,
        &json!({"preferredNodes": ["box-2", "box-3"], "failbackAfter": "1s"}),
    );
    wait_for_failback(site, 2);
    set_placement(&site.lab, &json!({"failbackAfter": "8s"}));
    let mut load = Load::new(Duration::from_secs(30));
    load.add(&forwarded, 4);

    site.lab.cut_power(2);
    site.wait_for_takeover(&[3]);
    load.add(&forwarded, 4);
    load.add(&proxied, 4);
    let (start, address) = (Instant::now(), site.addresses[0]);
    let mut repaired = start;
    site.lab.power_on(2);
    let object = manifest::floating_address(address);
    while start.elapsed() < 2 * LEAST_WAIT {
        let (_, status) = site.lab.settled(address);
        let is_avoided = status["owner"] != name(2) && status["placement"]["nodes"][0] != name(2);
        assert!(is_avoided || repaired.elapsed() >= LEAST_WAIT, "{status}");
        // Only the data link fails, so the node stays live in Raft.
        site.lab.boxes().on_switch("ip link set port2 down");
        wait::until("the node reports its link, and is last in the order", || {
            let status = site.lab.api(1).read(&object)["status"].take();
            let is_last = status["placement"]["nodes"][2] == name(2) && status["successors"] == json!([name(1)]);
            is_last.then_some(()).ok_or_else(|| status.to_string())
        });
        load.assert_progress("while the node flaps");
        repaired = Instant::now();
        site.lab.boxes().on_switch("ip link set port2 up");
    }
    site.wait_for_takeover(&[2]);
    assert!(
        repaired.elapsed() >= LEAST_WAIT,
        "the last fault did not restart the wait"
    );
    wait_for_failback(site, 2);
    site.wait_sample(&[2], "guideway_vip_moves_total", &[("reason", "Placement")], 2.0);
    load.assert_progress("after the failback");
    load.finish();
}
