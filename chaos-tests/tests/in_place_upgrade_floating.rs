//! Promise: an in-place upgrade inside the unit's sandbox moves no floating address.
//!
//! Needs root, which makes network namespaces, and systemd, and the tools: ip.

use guideway_chaos_tests::in_place::Current;
use guideway_chaos_tests::lab::traffic::{self, Flows, Servers};
use guideway_chaos_tests::lab::{Lab, NODES, Setup};
use guideway_chaos_tests::{samples, unit, wait};
use serde_json::json;

/// Heartbeats of both address families, 100 ms apart, that cover two leases.
const HEARTBEATS: f64 = 80.0;

#[test]
fn upgrades_move_no_floating_address() {
    let lab = Lab::start(&Setup::Sandboxed(unit::setting("AmbientCapabilities").join(" ")));
    lab.add_pool();
    let servers = Servers::start(&lab);
    let requested = json!([{"type": "IPAddress"}, {"type": "NamedAddress", "value": "public"}]);
    let gateway = servers.expose(&lab, "main", requested);
    lab.api(1).wait_condition(&gateway, "Programmed", "True");
    let addresses = [lab.v4(100), lab.v6(0x100)];
    let before = addresses.map(|address| lab.settled(address));
    let mut sessions = addresses.map(|address| traffic::connect(&lab, address));
    let mut flows = addresses.map(|address| Flows::open(&lab, address, 10));

    let mut processes = Vec::new();
    for node in NODES {
        let output = lab.guideway(node, "upgrade");
        let mut process = Current::default();
        let pid = process.follow(&output.unwrap_or_else(|failure| panic!("{failure}\n{}", lab.output())));
        processes.push(process);
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
        assert!(
            status.contains("Uid:\t65534") && status.contains("Seccomp:\t2"),
            "{status}"
        );
    }
    for node in NODES {
        let page = wait::until("the old leases would have expired", || {
            for (address, (owner, _)) in addresses.iter().zip(&before) {
                assert_eq!(lab.holders(*address), [*owner], "{}", lab.output());
            }
            let page = lab.api(node).get("/metrics").map_err(|error| error.to_string())?.text();
            let sent = samples::sum(&page, "guideway_vip_heartbeats_total", &[("result", "sent")]);
            (sent >= HEARTBEATS).then_some(page).ok_or(format!("{sent} heartbeats"))
        });
        assert_eq!(
            samples::sum(&page, "guideway_vip_moves_total", &[]),
            0.0,
            "{}",
            lab.output()
        );
    }
    for (address, (owner, status)) in addresses.into_iter().zip(before) {
        let (found, now) = lab.settled(address);
        assert_eq!((found, &now["lastMove"]), (owner, &status["lastMove"]));
    }
    for session in &mut sessions {
        session.echo("after").expect("the connection is open");
    }
    flows.iter_mut().for_each(|flows| flows.assert_kept(&lab));
}
