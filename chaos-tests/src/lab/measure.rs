//! The scenarios of the failover benchmark.

use std::io::Write;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::service::Servers;
use super::stopwatch::{longest_gap, outage, print, shift_phase};
use super::{Lab, NODES, Setup, bgp, name, others};
use crate::process::Process;
use crate::{manifest, samples, wait};

/// The groups of rows; each has a lab of its own.
pub const GROUPS: [&str; 11] = [
    "power",
    "process",
    "links",
    "endpoints",
    "moves",
    "many",
    "silent",
    "keepalived",
    "bird",
    "frr",
    "saturated",
];

/// Measures one of [`GROUPS`] and prints its rows. Moves the calling thread into a namespace.
pub fn run(group: &str, runs: u32, minutes: u32) {
    if group == "endpoints" {
        return super::endpoint_link::run(runs);
    }
    if group == "silent" {
        return super::silent_clients::run(runs);
    }
    let mut lab = Lab::start(if group == "saturated" {
        &Setup::Hardware
    } else {
        &Setup::Plain
    });
    let servers = Servers::start(&lab);
    let addresses = [lab.v4(100), lab.v6(0x100)];
    if !["many", "keepalived", "bird", "frr"].contains(&group) {
        lab.add_pool();
        servers.expose(&lab, "main", entries(&addresses));
    }
    match group {
        "power" => power(&mut lab, addresses, runs),
        "process" => process(&mut lab, addresses[0], runs),
        "links" => links(&mut lab, addresses[0], runs),
        "moves" => moves(&lab, addresses, runs),
        "many" => many(&mut lab, &servers, runs),
        "keepalived" => keepalived(&mut lab, &servers, runs),
        "saturated" => saturated(&lab, addresses, minutes),
        format => routed(&mut lab, &servers, format, runs),
    }
}

fn entries(addresses: &[IpAddr]) -> Value {
    addresses.iter().map(|address| json!({"value": address})).collect()
}

fn power(lab: &mut Lab, [v4, v6]: [IpAddr; 2], runs: u32) {
    for (event, address, is_leader) in [
        ("the Raft leader", v4, true),
        ("a follower", v4, false),
        ("a follower, IPv6", v6, false),
    ] {
        let times = (0..runs).map(|run| {
            let owner = lab.settled(address).0;
            let leader = lab.leader();
            let victim = if is_leader {
                leader
            } else if owner == leader {
                others(leader)[0]
            } else {
                owner
            };
            lab.move_to(address, victim);
            shift_phase(run);
            let time = outage(lab, &[address], |lab| lab.cut_power_unchecked(victim));
            lab.power_on(victim);
            time
        });
        print(&format!("power cut of {event}"), times.collect());
    }
}

fn process(lab: &mut Lab, address: IpAddr, runs: u32) {
    for (event, signal) in [("`kill -9`", Signal::KILL), ("SIGSTOP", Signal::STOP)] {
        let times = (0..runs).map(|run| {
            let (victim, _) = lab.settled(address);
            shift_phase(run);
            let began = Instant::now();
            let time = outage(lab, &[address], |lab| {
                lab.process(victim).signal(signal);
                // A signal takes a moment to reach every thread.
                #[expect(clippy::disallowed_methods, reason = "part of a measurement")]
                std::thread::park_timeout(Duration::from_millis(20));
            });
            lab.sole_owner(address, &others(victim));
            let expired = began.elapsed();
            if signal == Signal::STOP {
                lab.process(victim).signal(Signal::CONT);
            } else {
                lab.run(victim);
            }
            (time, expired)
        });
        let (times, expired) = times.unzip();
        print(event, times);
        print(&format!("{event}: the old node stops answering"), expired);
    }
}

fn links(lab: &mut Lab, address: IpAddr, runs: u32) {
    for (event, directions) in [
        ("is cut silently", &["ingress", "egress"][..]),
        ("only receives", &["ingress"]),
        ("only sends", &["egress"]),
    ] {
        let times = (0..runs).map(|run| {
            let (victim, _) = lab.settled(address);
            shift_phase(run);
            let began = Instant::now();
            directions
                .iter()
                .for_each(|direction| lab.drop_frames(&format!("port{victim}"), direction));
            lab.sole_owner(address, &others(victim));
            let time = began.elapsed();
            lab.pass_frames();
            time
        });
        print(&format!("the data link {event}: until one owner"), times.collect());
    }
}

fn moves(lab: &Lab, addresses: [IpAddr; 2], runs: u32) {
    for (event, address) in ["planned move: longest gap", "planned move, IPv6: longest gap"]
        .into_iter()
        .zip(addresses)
    {
        let times = (0..runs).map(|_| {
            let to = others(lab.settled(address).0)[0];
            longest_gap(lab, address, || {
                lab.guideway(to, &format!("address move {address} --to {}", name(to)))
                    .expect("a move");
                lab.sole_owner(address, &[to]);
                #[expect(clippy::disallowed_methods, reason = "part of a measurement")]
                std::thread::park_timeout(Duration::from_millis(200));
            })
        });
        print(event, times.collect());
    }
}

fn many(lab: &mut Lab, servers: &Servers, runs: u32) {
    for count in [1, 250] {
        let addresses: Vec<IpAddr> = (5..).take(count).map(|last| lab.v4(last)).collect();
        lab.api(1).apply(&manifest::address_pool(
            "many",
            &[format!("{}-{}", lab.v4(5), lab.v4(254))],
            json!({}),
        ));
        for (number, part) in addresses.chunks(16).enumerate() {
            servers.expose(lab, &format!("part-{number}"), entries(part));
        }
        let times = (0..runs).map(|run| {
            let drains = [2, 3].map(|node| manifest::node_drain(&name(node)));
            lab.settled(addresses[count - 1]);
            lab.api(1).apply_all(&drains);
            wait::until("box 1 has every address", || {
                let held = lab.boxes().ip(1, "-4 -o addr show dynamic").lines().count();
                (held == count).then_some(()).ok_or(held.to_string())
            });
            drains.iter().for_each(|drain| lab.api(1).delete(drain));
            lab.settled(addresses[count - 1]);
            shift_phase(run);
            let time = outage(lab, &addresses, |lab| lab.cut_power_unchecked(1));
            lab.power_on(1);
            time
        });
        print(
            &format!("power cut, until all of {count} addresses answer"),
            times.collect(),
        );
    }
}

/// keepalived moves the address, and the same nodes serve it.
fn keepalived(lab: &mut Lab, servers: &Servers, runs: u32) {
    for (event, last, timing) in [
        ("defaults", 100, ""),
        ("VRRPv3 with 100 ms adverts", 101, "version 3\nadvert_int 0.1"),
    ] {
        let address = lab.v4(last);
        servers.expose(lab, "main", entries(&[address]));
        let start = |lab: &Lab, node: u8| -> Process {
            let config = format!(
                "vrrp_instance main {{\ninterface eth0\nvirtual_router_id {last}\n{timing}\nvirtual_ipaddress {{\n{address}\n}}\n}}\n"
            );
            let folder = lab.boxes().folder(node);
            std::fs::write(folder.join("keepalived.conf"), config).expect("the folder is writable");
            let folder = folder.display();
            lab.boxes().start(
                node,
                &format!(
                    "keepalived -nlP -f {folder}/keepalived.conf -p {folder}/{last}.pid -r {folder}/{last}-vrrp.pid"
                ),
            )
        };
        let mut daemons = NODES.map(|node| start(lab, node));
        let times = (0..runs).map(|run| {
            let victim = lab.sole_owner(address, &NODES);
            shift_phase(run);
            let time = outage(lab, &[address], |lab| {
                lab.boxes().on_switch(&format!("ip link set port{victim} down"))
            });
            lab.sole_owner(address, &others(victim));
            lab.boxes().on_switch(&format!("ip link set port{victim} up"));
            time
        });
        print(&format!("keepalived, {event}: link down"), times.collect());
        daemons.iter_mut().for_each(|daemon| daemon.end(Signal::TERM));
    }
}

fn routed(lab: &mut Lab, servers: &Servers, format: &str, runs: u32) {
    let address: IpAddr = [203, 0, 113, 5].into();
    lab.api(1).apply(&manifest::address_pool(
        "routed",
        &[address.to_string()],
        json!({"announce": "BGP"}),
    ));
    servers.expose(lab, "main", entries(&[address]));
    let _speakers = bgp::start(lab, [format; 3]);
    let drain = manifest::node_drain(&name(3));
    for event in ["drained", "cut off", "killed", "frozen"] {
        let times = (0..runs).map(|run| {
            bgp::wait_next_hops(lab, address, &NODES);
            shift_phase(run);
            let began = Instant::now();
            match event {
                "drained" => drop(lab.api(1).apply(&drain)),
                "cut off" => ["ingress", "egress"]
                    .iter()
                    .for_each(|direction| lab.drop_frames("port3", direction)),
                "killed" => lab.end(3, Signal::KILL),
                _ => lab.process(3).signal(Signal::STOP),
            }
            bgp::wait_next_hops(lab, address, &[1, 2]);
            let time = began.elapsed();
            match event {
                "drained" => lab.api(1).delete(&drain),
                "cut off" => lab.pass_frames(),
                "killed" => lab.run(3),
                _ => lab.process(3).signal(Signal::CONT),
            }
            time
        });
        print(
            &format!("BGP, {format}: the router drops a node that is {event}"),
            times.collect(),
        );
    }
}

/// Four busy loops for each core, 500 ms for every sync, and a writer.
fn saturated(lab: &Lab, addresses: [IpAddr; 2], minutes: u32) {
    let taken = || -> f64 {
        let pages = NODES.map(|node| lab.must(node, "curl -s http://127.0.0.1:7445/metrics"));
        pages
            .iter()
            .map(|page| samples::sum(page, "guideway_vip_moves_total", &[]))
            .sum()
    };
    addresses.iter().for_each(|address| drop(lab.settled(*address)));
    let before = taken();
    let cores = std::thread::available_parallelism().map_or(2, usize::from);
    let _busy: Vec<Process> = (0..4 * cores)
        .map(|_| Process::start("sh", ["-c", "while :; do :; done"]))
        .collect();
    NODES.iter().for_each(|node| lab.hardware(*node).delay_syncs(500));
    let end = Instant::now() + Duration::from_secs(60 * u64::from(minutes));
    let gap = longest_gap(lab, addresses[0], || {
        for number in (0_u64..).take_while(|_| Instant::now() < end) {
            lab.api(1)
                .create(&manifest::config_map(&format!("write-{number}"), "x"))
                .ok();
            wait::pause();
        }
    });
    let moves = taken() - before;
    let event = format!("{minutes} minutes of saturated cores and slow disks, {moves} moves: longest gap");
    writeln!(std::io::stdout(), "| {event} | | {} |", gap.as_millis()).ok();
}
