//! NIC drivers, bonds, bridges, bad links, floods and Bans under Debian's kernels.
//!
//! Needs root and QEMU. `make test-kernels` runs these.

mod ipvs;

use std::cell::RefCell;
use std::net::IpAddr;
use std::time::Duration;

use crate::forwarding::bans::wait_for_refusal;
use crate::forwarding::diagnosis::assert_diagnosed;
use crate::forwarding::firewalls::clients::{Visit, add_client};
use crate::forwarding::floods::{COOKIES, STATELESS, assert_has_options, paced_flood};
use guideway_chaos_tests::boxes::Boxes;
use guideway_chaos_tests::guest::{Guest, Machine};
use guideway_chaos_tests::lab::guest_node::{GUEST, Wiring};
use guideway_chaos_tests::lab::load::Load;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{FAMILIES, IPV4, REMOTE, Site, Topology};
use guideway_chaos_tests::lab::{OUTSIDE, Setup};
use guideway_chaos_tests::workload::preamble::Preamble;
use guideway_chaos_tests::workload::servers::BULK;
use guideway_chaos_tests::{manifest, wait};
use serde_json::json;

use super::{CHECK_HOST, FOREIGN_FILTER, GuestSite, STALL_TIMEOUT, host_check};

/// With the proxy on this driver.
fn start(kernel: &'static str, nic: &'static str, wiring: Wiring, proxy: &'static str) -> GuestSite {
    start_on(Machine::new(kernel), nic, wiring, proxy)
}

fn start_on(machine: Machine, nic: &'static str, wiring: Wiring, proxy: &'static str) -> GuestSite {
    let mut layout = Site::layout();
    layout.settings.insert("data.driver", proxy);
    let lab = GuestSite::start(machine, nic, wiring, layout);
    lab.assert_serves();
    lab
}

const EPOLL: &str = "\"epoll\"";
const IO_URING: &str = "\"io_uring\"";

/// Checks that sessions of all modes survive a change.
fn assert_survives(lab: &GuestSite, what: &str, change: impl FnOnce()) {
    let mut proxied = Load::new(STALL_TIMEOUT);
    proxied.add(&lab.proxied, 2);
    let forwarded = lab.forwarded_load();
    change();
    for mut load in [proxied, forwarded] {
        load.assert_progress(&format!("after {what}"));
        load.finish();
    }
}

fn fail_each_bond_member(lab: &GuestSite) {
    for port in [1, 2] {
        let set = |state| {
            lab.site.lab.must(
                GUEST,
                &format!("ip link set eno{port} {state} & ip -n switch link set swp{port} {state}; wait"),
            )
        };
        assert_survives(lab, &format!("the loss of eno{port}"), || drop(set("down")));
        set("up");
        wait::until("both members are in the bond", || {
            let bond = lab.site.lab.must(GUEST, "cat /proc/net/bonding/bond0");
            // With LACP: collecting and distributing at both ends.
            let is_waiting =
                |line: &str| line.contains("Status: down") || (line.contains("port state") && !line.ends_with("63"));
            if bond.lines().any(is_waiting) {
                Err(bond)
            } else {
                Ok(())
            }
        });
    }
}

fn upgrade_in_place(lab: &GuestSite) {
    let pid = || {
        lab.site
            .lab
            .must(GUEST, "systemctl show --value --property MainPID guideway")
    };
    let before = pid();
    assert_survives(lab, "the upgrade", || {
        drop(lab.site.lab.must(GUEST, "guideway upgrade --timeout 60"))
    });
    assert_ne!(pid(), before);
    lab.assert_serves();
}

#[test]
fn lacp_bond_on_e1000e_loses_members() {
    let mut lab = start("6.12", "e1000e", Wiring::Bond("802.3ad"), IO_URING);
    fail_each_bond_member(&lab);
    lab.assert_survives_moves();
    lab.assert_survives_power_cut();
}

#[test]
fn active_backup_bond_loses_members() {
    let mut lab = start("6.1", "virtio_net", Wiring::Bond("active-backup"), EPOLL);
    fail_each_bond_member(&lab);
    lab.assert_survives_moves();
    lab.assert_survives_power_cut();
}

#[test]
fn bridge_with_jumbo_frames_and_a_lossy_link() {
    let mut lab = start("6.12", "virtio_net", Wiring::Bridge, EPOLL);
    let site = &lab.site;
    site.lab
        .must(GUEST, "ip link set eno1 mtu 9000; ip link set br0 mtu 9000");
    // While a root qdisc is replaced all frames are dropped, which under load can last long enough for a failover.
    site.lab.must(GUEST, "tc qdisc add dev eno1 root netem");
    site.lab
        .boxes()
        .on_switch("for port in $(ls /sys/class/net/switch/brif); do ip link set $port mtu 9000; done");
    for number in (1..=REMOTE).filter(|number| *number != GUEST) {
        site.lab.must(number, "ip link set eth0 mtu 9000");
    }
    upgrade_in_place(&lab);
    for route in lab.forwarded.iter().filter(|route| route.protocol == "TCP") {
        for family in FAMILIES {
            let mut connection = route.connect(family);
            connection.assert_echoes(60_000);
            let mss = socket2::SockRef::from(&connection.stream)
                .tcp_mss()
                .expect("a socket option");
            assert!(mss > 8000, "{}: the MSS is {mss}", route.name);
        }
    }
    assert_survives(&lab, "delay, loss and reordering", || {
        site.lab.must(
            GUEST,
            "tc qdisc change dev eno1 root netem delay 10ms 5ms loss 2% reorder 20%",
        );
        wait::until("netem has dropped packets", || {
            site.lab
                .try_run(GUEST, "tc -s qdisc show dev eno1 | grep -E 'dropped [0-9]{2}'")
        });
    });
    lab.assert_survives_power_cut();
}

#[test]
fn two_cpus_with_several_queues_upgrade_in_place() {
    let mut lab = start_on(
        Machine {
            queues: 2,
            ..Machine::new("6.1")
        },
        "virtio_net",
        Wiring::Plain,
        IO_URING,
    );
    upgrade_in_place(&lab);
    let busy = lab
        .site
        .lab
        .must(GUEST, "ethtool -S eno1 | grep -c 'rx_queue_._packets: [1-9]'");
    assert_eq!(busy.trim(), "2", "both receive queues have had packets");
    // From here on every frame arrives with a priority tag.
    lab.site.lab.must(
        GUEST,
        "tc filter add dev eno1 ingress pref 1 matchall action vlan push id 0 priority 5 continue",
    );
    lab.assert_serves();
    lab.assert_survives_power_cut();
}

#[test]
fn lro_bypass_and_vrf_are_reported_by_name() {
    let lab = GuestSite::start(Machine::new("6.1"), "vmxnet3", Wiring::Plain, Site::layout());
    let run = |lines| lab.site.lab.must(GUEST, lines);
    // The driver enables LRO by default.
    assert_eq!(
        host_check(&run(CHECK_HOST), "large receive offload"),
        ["change", "on for eno1"]
    );
    lab.site.wait_for_status("ethtool -K eno1 lro off", true);
    run("ethtool -K eno1 lro off");
    lab.site.wait_for_status("LargeReceiveOffload", false);

    let filter = FOREIGN_FILTER.replace("DEVICE", "eno1");
    run(&filter);
    lab.site.wait_for_status("node box-3: ProgramBypassed", true);
    lab.site.wait_for_takeover(&[1, 2]);

    run("ip link add blue up type vrf table 10; ip link set eno1 master blue");
    lab.site.wait_for_status("eno1 is in the VRF blue", true);
    lab.site.wait_for_takeover(&[1, 2]);
    lab.forwarded_load().finish();
}

#[test]
fn auto_survives_on_linux_6_1() {
    auto_survives("6.1");
}

#[test]
fn auto_survives_on_linux_6_12() {
    auto_survives("6.12");
}

fn auto_survives(kernel: &'static str) {
    // It may download the kernel, which the lab cannot.
    let machine = Machine::new(kernel);
    let mut site = Site::start_auto(Topology::Layer2, &Setup::Plain, &Site::layout().for_guest());
    let forwarded = ["TCP", "UDP"].map(|protocol| Route::served(&site, protocol, Mode::Nat));
    site.lab.join_guest(machine, "virtio_net", Wiring::Plain);
    site.wait_for_members();
    let denied = add_client(&site, 90);
    let rules = format!(
        "add table inet strict; add chain inet strict input {{ type filter hook input priority 0; }}; \
         add rule inet strict input ct state invalid drop; add rule inet strict input ip saddr {} drop; \
         add rule inet strict input ip6 saddr {} meta l4proto {{ tcp, udp }} drop",
        denied[0], denied[1]
    );
    site.lab.must(GUEST, &format!("nft '{rules}'"));
    site.gather_on(GUEST);
    let mut lab = GuestSite {
        proxied: Vec::new(),
        forwarded: forwarded.into(),
        site,
    };
    lab.assert_serves();
    assert_keeps_to_the_firewall(&lab, denied);
    lab.assert_survives_power_cut();
}

/// With fragments, after `flush ruleset`, and with SYN cookies.
fn assert_keeps_to_the_firewall(lab: &GuestSite, denied: [IpAddr; 2]) {
    let (site, routes) = (&lab.site, &lab.forwarded);
    let reload = "saved=$(nft list ruleset); printf 'flush ruleset\\n%s\\n' \"$saved\" | nft -f -";
    site.lab.must(GUEST, reload);
    for client in site.host(OUTSIDE) {
        let mut fragmented = Visit::new(&routes[1], client);
        fragmented.bytes = 4000;
        fragmented.assert_served();
    }
    let assert_refused = || {
        for visit in Visit::all(routes, &denied) {
            assert!(!visit.is_served_within(Duration::from_secs(1)), "{visit:?} is served");
        }
    };
    assert_refused();

    // An unpaced flood takes all of the emulated CPU.
    let open = RefCell::new(routes[0].connect(IPV4));
    let renew = paced_flood(site, &routes[..1], 1.0, move || open.borrow_mut().assert_echoes(1));
    for family in FAMILIES {
        renew();
        routes[0].connect(family).assert_echoes(BULK.bytes);
    }
    site.wait_sample(&[GUEST], COOKIES, &[("result", "accepted")], 2.0);
    assert_refused();
}

#[test]
fn handover_survives_on_linux_6_1() {
    handover_survives("6.1");
}

#[test]
fn handover_survives_on_linux_6_12() {
    handover_survives("6.12");
}

fn handover_survives(kernel: &'static str) {
    // It may download the kernel, which the lab cannot.
    let machine = Machine::new(kernel);
    let mut site = Site::start_auto(Topology::Layer2, &Setup::Plain, &Site::layout().for_guest());
    let routes = Preamble::HANDED_OVER.map(|preamble| Route::with_preamble(&site, preamble).with_servers(&site));
    routes.iter().for_each(|route| route.serve(&site));
    site.lab.join_guest(machine, "virtio_net", Wiring::Plain);
    site.wait_for_members();
    site.gather_on(GUEST);
    routes.iter().for_each(|route| route.serve(&site));
    let mut load = Load::new(STALL_TIMEOUT);
    load.add(&routes, 4);
    // Proxying all eight at once can take so much of the emulated CPUs that the node loses its addresses.
    site.wait_sample(&[GUEST], "guideway_dataplane_kernel_handovers_total", &[], 4.0);
    site.lab.must(OUTSIDE, "echo 0 >/proc/sys/net/ipv4/tcp_timestamps");
    load.add(&routes, 4);
    site.wait_sample(&[GUEST], "guideway_dataplane_kernel_handovers_total", &[], 8.0);
    for node in [1, 2] {
        site.wait_sample(&[node], "guideway_forwarding_flows", &[("state", "replica")], 8.0);
    }
    load.assert_progress("after the handover");
    site.lab.cut_power(GUEST);
    site.wait_for_takeover(&[1, 2]);
    load.assert_progress("after the power cut");
    load.finish();
}

#[test]
fn bans_and_syn_cookies_work_on_linux_6_1() {
    ban_and_flood("6.1", "virtio_net");
}

#[test]
fn bans_and_syn_cookies_work_on_linux_6_12() {
    ban_and_flood("6.12", "e1000e");
}

fn ban_and_flood(kernel: &'static str, nic: &'static str) {
    let mut lab = GuestSite::start(Machine::new(kernel), nic, Wiring::Plain, Site::layout());
    lab.assert_serves();
    lab.forwarded.retain(|route| route.protocol == "TCP");
    let (site, routes) = (&lab.site, &lab.forwarded);
    assert_ban_applies(site, routes);

    // An unpaced flood takes all of the emulated CPU, so that the node misses its heartbeats and loses its addresses.
    let proxied = RefCell::new(lab.proxied[0].connect(IPV4));
    let renew = paced_flood(site, routes, 2.0, move || proxied.borrow_mut().assert_echoes(1));
    let mut connections = Vec::new();
    for route in routes {
        renew();
        for mut connection in FAMILIES.map(|family| route.connect(family)) {
            connection.assert_echoes(BULK.bytes);
            if route.mode == Mode::Nat {
                assert_has_options(site, &connection);
            }
            connections.push(connection);
        }
        assert_diagnosed(site, route, "Flooded", "box-3");
    }
    drop(renew);
    site.wait_sample(&[GUEST], COOKIES, &[("result", "accepted")], 2.0);
    site.wait_sample(&[GUEST], STATELESS, &[], 1.0);
    lab.assert_survives_power_cut();
    for mut connection in connections {
        connection.assert_echoes(BULK.bytes);
    }
}

fn assert_ban_applies(site: &Site, routes: &[Route]) {
    let targets = || routes.iter().flat_map(|route| FAMILIES.map(|family| (route, family)));
    let mut open: Vec<_> = targets().map(|(route, family)| route.connect(family)).collect();
    let ban = manifest::ban("clients", &json!({"cidrs": site.host(OUTSIDE), "closeSessions": true}));
    site.lab.api(1).apply(&ban);
    for (connection, (route, family)) in open.iter_mut().zip(targets()) {
        connection.assert_reset();
        wait_for_refusal(route, family);
    }
    site.lab.api(1).delete(&ban);
    for (route, family) in targets() {
        wait::until("the Ban is lifted", || route.probe(family, route.port));
    }
}

#[test]
fn packet_tests_of_rewriting_pass_on_linux_6_1() {
    run_packet_tests("packets");
}

#[test]
fn packet_tests_of_replication_pass_on_linux_6_1() {
    run_packet_tests("replication");
}

/// Runs a module of `dataplane/forwarding/tests/`, whose tests compare the program's output byte by byte.
///
/// Each test is a command of its own, because a slow host cannot emulate them all within the time limit of one command.
fn run_packet_tests(module: &str) {
    let tests = std::env::var_os("FORWARDING_TESTS").expect("make test-kernels names the executable");
    let boxes = Boxes::make(0);
    let guest = Guest::boot(
        &boxes,
        &Machine {
            cpus: 1,
            files: vec![tests.into()],
            ..Machine::new("6.1")
        },
    );
    let list = guest.must(&format!("/root/forwarding-* --list {module}::"));
    let names: Vec<&str> = list.lines().filter_map(|line| line.strip_suffix(": test")).collect();
    assert!(!names.is_empty(), "{list}");
    for name in names {
        let output = guest.must(&format!("/root/forwarding-* --exact {name}"));
        assert!(output.contains(" 1 passed; 0 failed"), "{output}");
    }
}
