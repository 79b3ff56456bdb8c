//! Promise: an in-place upgrade moves no floating address, inside the unit's sandbox or with a slow new process.
//!
//! Needs root, which makes network namespaces, and systemd, and the tools: ip.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;

use guideway_chaos_tests::lab::service::{self, Flows, Servers};
use guideway_chaos_tests::lab::{Lab, NODES};
use guideway_chaos_tests::{Api, binary, samples, wait};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

/// Heartbeats of both address families, 100 ms apart, that cover two leases.
const HEARTBEATS: f64 = 80.0;

/// The same for 1.6 s. Without the old process, peers would take over and leases might expire.
const DELAY_HEARTBEATS: f64 = 32.0;

pub(crate) fn upgrades_move_no_floating_address(lab: &mut Lab) {
    assert_no_address_moves(lab, |lab, node| {
        lab.upgrade(node);
        lab.assert_sandboxed(node);
    });
}

/// A script that starts a node which sends no heartbeat while its connection to the listener is open.
fn slow_binary(lab: &Lab) -> (PathBuf, UnixListener) {
    let socket = lab.boxes().folder(1).join("hold.sock");
    std::fs::remove_file(&socket).ok();
    let listener = UnixListener::bind(&socket).expect("a new socket");
    listener.set_nonblocking(true).expect("a socket option");
    let prefix = format!("GUIDEWAY_HOLD_ADDRESSES='{}'", socket.display());
    (mutant_script(lab, "slow", &prefix), listener)
}

/// A script that runs the mutant after the shell text `prefix`.
fn mutant_script(lab: &Lab, name: &str, prefix: &str) -> PathBuf {
    let script = lab.boxes().folder(1).join(name);
    let line = format!("{prefix} exec '{}' \"$@\"", binary::mutant().display());
    // The old process passes on the fault of an earlier case.
    let unset = "unset GUIDEWAY_UPGRADE_FAULT GUIDEWAY_HOLD_ADDRESSES";
    std::fs::write(&script, format!("#!/bin/sh\n{unset}\n{line}\n")).expect("written");
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755)).expect("chmod");
    script
}

/// The IDs of the BPF programs that a process has open.
fn programs(pid: u32) -> BTreeSet<String> {
    let descriptors = std::fs::read_dir(format!("/proc/{pid}/fdinfo")).expect("it runs");
    let texts = descriptors.filter_map(|entry| std::fs::read_to_string(entry.ok()?.path()).ok());
    let ids = texts.filter_map(|text| {
        text.lines()
            .find(|line| line.starts_with("prog_id:"))
            .map(str::to_owned)
    });
    ids.collect()
}

/// A node without its store falls behind and gives up its addresses, so the verifier must not run in that time.
pub(crate) fn new_process_loads_its_program_before_the_store_is_closed(lab: &mut Lab) {
    let pid_file = lab.boxes().folder(1).join("new.pid");
    let prefix = format!("echo $$ >'{}'; GUIDEWAY_UPGRADE_FAULT=STOP:checked", pid_file.display());
    let script = mutant_script(lab, "stopping", &prefix);
    let inspect = || {
        let pid = wait::until("the new process stops", || {
            let pid = std::fs::read_to_string(&pid_file).unwrap_or_default();
            let pid: u32 = pid.trim().parse().map_err(|_| "it has not started".to_owned())?;
            let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
            status.contains("State:\tT").then_some(pid).ok_or(status)
        });
        let loaded = programs(pid);
        std::fs::remove_file(&pid_file).expect("removed");
        kill_process(Pid::from_raw(pid.cast_signed()).expect("a PID"), Signal::CONT).expect("it runs");
        loaded
    };
    assert_no_address_moves(lab, |lab, node| {
        let early = std::thread::scope(|scope| {
            let inspector = scope.spawn(inspect);
            lab.upgrade_with(node, &format!("--binary {}", script.display()));
            inspector.join().expect("no panic")
        });
        assert!(
            !early.is_empty(),
            "node {node} had no program when the store was closed"
        );
        assert_eq!(programs(lab.pid(node)), early, "node {node} has loaded another program");
    });
}

pub(crate) fn upgrade_fails_if_the_new_process_sends_no_heartbeat(lab: &mut Lab) {
    let (script, listener) = slow_binary(lab);
    lab.add_pool();
    let servers = Servers::start(lab);
    let gateway = servers.expose(lab, "main", json!([{"type": "IPAddress"}]));
    lab.api(1).wait_condition(&gateway, "Programmed", "True");
    let (owner, _) = lab.settled(lab.v4(100));
    let result = lab.guideway(owner, &format!("upgrade --timeout 50 --binary {}", script.display()));
    let (held, _) = listener.accept().expect("the new process");
    let pid = rustix::net::sockopt::socket_peercred(&held)
        .expect("its credentials")
        .pid;
    lab.adopt(owner, pid.as_raw_nonzero().get().unsigned_abs());
    drop(held);
    let failure = result.expect_err("a failed upgrade");
    assert!(failure.contains("sent no heartbeat"), "{failure}");
    service::connect(lab, lab.v4(100))
        .echo("after")
        .expect("the cluster serves");
}

pub(crate) fn old_process_keeps_the_addresses_until_the_new_one_sends_heartbeats(lab: &mut Lab) {
    let (script, listener) = slow_binary(lab);
    let delay = |peer: Api| {
        let _held = wait::until("the new process", || {
            listener.accept().map_err(|error| error.to_string())
        });
        let goal = wait::until("the peer's metrics", || heartbeats(&peer)) + DELAY_HEARTBEATS;
        wait::until("the peer's heartbeats", || {
            let sent = heartbeats(&peer)?;
            (sent >= goal).then_some(()).ok_or(format!("{sent} heartbeats"))
        });
    };
    assert_no_address_moves(lab, |lab, node| {
        let peer = lab.api(node % 3 + 1);
        std::thread::scope(|scope| {
            scope.spawn(|| delay(peer));
            lab.upgrade_with(node, &format!("--binary {}", script.display()));
        });
    });
}

fn metrics(api: &Api) -> Result<String, String> {
    Ok(api.get("/metrics").map_err(|error| error.to_string())?.text())
}

fn heartbeats(api: &Api) -> Result<f64, String> {
    let page = metrics(api)?;
    Ok(samples::sum(
        &page,
        "guideway_vip_heartbeats_total",
        &[("result", "sent")],
    ))
}

fn assert_no_address_moves(lab: &mut Lab, upgrade_node: impl Fn(&mut Lab, u8)) {
    lab.add_pool();
    let servers = Servers::start(lab);
    let requested = json!([{"type": "IPAddress"}, {"type": "NamedAddress", "value": "public"}]);
    let gateway = servers.expose(lab, "main", requested);
    lab.api(1).wait_condition(&gateway, "Programmed", "True");
    let addresses = [lab.v4(100), lab.v6(0x100)];
    let before = addresses.map(|address| lab.settled(address));
    let mut sessions = addresses.map(|address| service::connect(lab, address));
    let mut flows = addresses.map(|address| Flows::open(lab, address, 10));

    NODES.into_iter().for_each(|node| upgrade_node(lab, node));
    for node in NODES {
        let page = wait::until("the old leases would have expired", || {
            for (address, (owner, _)) in addresses.iter().zip(&before) {
                assert_eq!(lab.holders(*address), [*owner], "{}", lab.output());
            }
            let sent = heartbeats(&lab.api(node))?;
            if sent >= HEARTBEATS {
                metrics(&lab.api(node))
            } else {
                Err(format!("{sent} heartbeats"))
            }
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
