//! Promise: an in-place upgrade moves no floating address, inside the unit's sandbox or with a slow new process.
//!
//! Needs root, which makes network namespaces, and systemd, and the tools: ip.

use std::os::unix::fs::PermissionsExt;

use guideway_chaos_tests::in_place::Current;
use guideway_chaos_tests::lab::traffic::{self, Flows, Servers};
use guideway_chaos_tests::lab::{Lab, NODES, Setup};
use guideway_chaos_tests::{binary, samples, unit, wait};
use serde_json::json;

/// Heartbeats of both address families, 100 ms apart, that cover two leases.
const HEARTBEATS: f64 = 80.0;

#[test]
fn upgrades_move_no_floating_address() {
    let lab = Lab::start(&Setup::Sandboxed(unit::setting("AmbientCapabilities").join(" ")));
    assert_no_address_moves(&lab, "upgrade", |pid| {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
        assert!(
            status.contains("Uid:\t65534") && status.contains("Seccomp:\t2"),
            "{status}"
        );
    });
}

#[test]
fn old_process_sends_heartbeats_until_the_new_one_does() {
    let lab = Lab::start(&Setup::Plain);
    let script = lab.boxes().folder(1).join("slow");
    let mutant = binary::mutant();
    let line = format!(
        "GUIDEWAY_UPGRADE_FAULT=late-addresses exec '{}' \"$@\"",
        mutant.display()
    );
    std::fs::write(&script, format!("#!/bin/sh\n{line}\n")).expect("written");
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755)).expect("chmod");
    assert_no_address_moves(&lab, &format!("upgrade --binary {}", script.display()), |_| {});
}

/// Upgrades every node with `command`, and calls `check` with each new PID.
fn assert_no_address_moves(lab: &Lab, command: &str, check: impl Fn(u32)) {
    lab.add_pool();
    let servers = Servers::start(lab);
    let requested = json!([{"type": "IPAddress"}, {"type": "NamedAddress", "value": "public"}]);
    let gateway = servers.expose(lab, "main", requested);
    lab.api(1).wait_condition(&gateway, "Programmed", "True");
    let addresses = [lab.v4(100), lab.v6(0x100)];
    let before = addresses.map(|address| lab.settled(address));
    let mut sessions = addresses.map(|address| traffic::connect(lab, address));
    let mut flows = addresses.map(|address| Flows::open(lab, address, 10));

    let mut processes = Vec::new();
    for node in NODES {
        let output = lab.guideway(node, command);
        let mut process = Current::default();
        let pid = process.follow(&output.unwrap_or_else(|failure| panic!("{failure}\n{}", lab.output())));
        processes.push(process);
        check(pid);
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
    flows.iter_mut().for_each(|flows| flows.assert_kept(lab));
}
