//! Promise: restarts, snapshots and address moves lose no connection, and a stopped node leaves its host as it found it.
//!
//! Needs root and the tools: ip, nft, tc.

use std::thread;
use std::time::Duration;

use guideway_chaos_tests::api::path_of;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{FAMILIES, IPV4, Site, VICTIM};
use guideway_chaos_tests::lab::{Lab, NODES, OUTSIDE, name, others};
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::random::Random;
use guideway_chaos_tests::{manifest, wait};
use rustix::process::Signal;
use serde_json::json;

fn wait_until_ready(lab: &Lab, node: u8) {
    wait::until("the node is ready", || {
        let response = lab.api(node).get("/readyz").map_err(|error| error.to_string())?;
        (response.status == 200)
            .then_some(())
            .ok_or_else(|| format!("{response:?}"))
    });
}

pub(crate) fn rolling_restart_that_follows_readiness_keeps_connections(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::Nat);
    let mut connections = Vec::from_iter(
        FAMILIES
            .into_iter()
            .cycle()
            .take(100)
            .map(|family| route.connect(family)),
    );
    for node in NODES {
        site.lab.end(node, Signal::TERM);
        site.lab.run(node);
        wait_until_ready(&site.lab, node);
    }
    connections
        .iter_mut()
        .for_each(|connection| connection.assert_echoes(1000));
}

pub(crate) fn node_without_the_flows_of_a_peer_is_no_successor(site: &mut Site) {
    let _route = Route::served(site, "TCP", Mode::Nat);
    let leader = site.lab.leader();
    let [starter, peer] = others(leader)[..] else {
        unreachable!("three nodes")
    };
    site.gather_on(leader);
    site.lab.end(starter, Signal::TERM);
    let blocked = site.lab.boxes().second_host(peer);
    site.lab.must(
        starter,
        &format!(
            "nft 'add table ip blocked; add chain ip blocked out {{ type filter hook output priority 0; }}; \
             add rule ip blocked out ip daddr {blocked} tcp dport 7444 drop'"
        ),
    );
    site.lab.run(starter);
    site.wait_for_status("FlowTransferStalled", true);
    let output = site.lab.process(starter).output().join("\n");
    assert!(
        output.contains("waiting for the flows of") && output.contains(&format!("{}\n", name(peer))),
        "{output}"
    );
    let path = path_of(&manifest::floating_address(site.addresses[IPV4]));
    wait::until("the address names the node that lacks flows", || {
        let status = site
            .lab
            .api(leader)
            .get(&path)
            .map_err(|error| error.to_string())?
            .json()["status"]
            .take();
        let is_named = status.to_string().contains("lacks the flows");
        (is_named && status["successors"] == json!([name(peer)]))
            .then_some(())
            .ok_or_else(|| status.to_string())
    });
    site.lab.must(starter, "nft delete table ip blocked");
    site.wait_for_members();
}

pub(crate) fn paused_owner_keeps_its_proxied_connections(site: &mut Site) {
    let mut route = Route::new(site, "TCP", Mode::Proxy);
    route.inherits_mode = false;
    route.serve(site);
    site.gather_on(VICTIM);
    let [mut idle, mut busy] = [(); 2].map(|()| FAMILIES.map(|family| route.connect(family)));
    site.wait_sample(
        &NODES,
        "guideway_forwarding_proxied_connections",
        &[("state", "replica")],
        8.0,
    );
    let tickles = site.sample(&NODES, "guideway_forwarding_tickles_total", &[]);
    // A paused virtual machine has its links up, and its kernel answers nothing.
    let chains = ["port", "second"].into_iter().flat_map(|port| {
        ["ingress", "egress"].map(|hook| {
            format!("add chain netdev faults {port}_{hook} {{ type filter hook {hook} device {port}{VICTIM} priority 0; policy drop; }};")
        })
    });
    site.lab
        .boxes()
        .on_switch(&format!("nft 'add table netdev faults; {}'", String::from_iter(chains)));
    site.lab.signal(VICTIM, Signal::STOP);
    thread::scope(|scope| {
        #[expect(clippy::disallowed_methods, reason = "simulates the length of a snapshot")]
        let pause = |milliseconds| thread::park_timeout(Duration::from_millis(milliseconds));
        pause(1400);
        for connection in &mut busy {
            scope.spawn(|| connection.assert_echoes(1000));
        }
        pause(400);
        site.lab.signal(VICTIM, Signal::CONT);
        site.lab.pass_frames();
    });
    idle.iter_mut().for_each(|connection| connection.assert_echoes(1000));
    assert_eq!(site.sample(&NODES, "guideway_forwarding_tickles_total", &[]), tickles);
}

pub(crate) fn watch_continues_or_ends_when_the_api_address_moves(lab: &mut Lab) {
    let address = lab.v4(100);
    let pool = manifest::address_pool("api", &[address.to_string()], json!({"apiAddress": address}));
    lab.api(1).apply(&pool);
    lab.guideway(1, "kubeconfig").expect("a kubeconfig");
    let (kubeconfig, binary) = (lab.kubeconfig(1), guideway_chaos_tests::binary::guideway());
    for is_planned in [true, false] {
        lab.move_to(address, VICTIM);
        let (before, after) = (format!("before-{is_planned}"), format!("after-{is_planned}"));
        let backend = |name: &str| manifest::backend(name, &[(lab.v4(OUTSIDE), 80).into()]);
        lab.api(1).apply(&backend(&before));
        let after_move = backend(&after);
        let mut watch = Process::start_shell(&format!(
            "{} get backends --watch --kubeconfig {} --server https://{address}:7443",
            binary.display(),
            kubeconfig.display()
        ));
        let has_shown = |watch: &Process, name: &str| watch.output().iter().any(|line| line.contains(name));
        wait::until("the watch has begun", || {
            has_shown(&watch, &before).then_some(()).ok_or_else(|| watch.tail())
        });
        if is_planned {
            lab.move_to(address, 1);
        } else {
            lab.cut_power(VICTIM);
        }
        lab.api(1).apply(&after_move);
        wait::until("the watch continues or ends", || {
            (has_shown(&watch, &after) || watch.exited().is_some())
                .then_some(())
                .ok_or_else(|| watch.tail())
        });
    }
}

const NETWORK: &str = "ip -4 -oneline address | cut -d' ' -f2-; ip rule; ip -6 rule; ip -4 route show table all
ip -6 route show table all | grep ' table 2' || true
ip neighbour show nud permanent; tc qdisc show | grep clsact || true
for device in $(ip -brief link | cut -d' ' -f1 | cut -d@ -f1); do
  for hook in ingress egress; do tc filter show dev $device $hook; tc chain show dev $device $hook; done
done";

/// Changes of the interfaces `x0` to `x3`, with `N` for the number. Any of them may fail, as on an interface that has been renamed.
const CHANGES: [&str; 11] = [
    "ip link add xN up type veth peer name peerN; ip link set peerN up; ip address add 10.77.N.1/24 dev xN",
    "ip address flush dev xN",
    "ip address add 10.77.N.1/24 dev xN",
    "ip link set xN down; ip link set xN name renamedN; ip link set renamedN up",
    "ip link set xN down",
    "ip link set peerN down",
    "ip link add bridgeN up type bridge; ip link set xN master bridgeN; ip address flush dev xN",
    "ip link delete xN",
    "tc qdisc del dev xN clsact",
    "tc qdisc replace dev xN clsact; tc filter add dev xN egress priority 40 protocol ip u32 match u32 0 0",
    "ip route add 10.78.N.0/24 dev xN; ip route add 10.79.N.0/24 via 10.78.N.1",
];

fn change(lab: &Lab, text: &str, interface: usize) {
    let commands = text.replace('N', &interface.to_string());
    for number in [1, OUTSIDE] {
        lab.must(number, &format!("(set +e; {commands}) 2>/dev/null || true"));
    }
}

fn lines(lab: &Lab, number: u8) -> Vec<String> {
    let printed = lab.must(number, NETWORK);
    let mut lines = Vec::from_iter(
        printed
            .lines()
            .map(|line| Vec::from_iter(line.split_whitespace()).join(" ")),
    );
    lines.sort();
    lines
}

fn added(lab: &Lab, number: u8, before: &[String]) -> Vec<String> {
    let mut now = lines(lab, number);
    for line in before {
        let position = now.iter().position(|other| other == line);
        now.remove(position.unwrap_or_else(|| panic!("box {number} has lost {line:?}")));
    }
    now
}

/// A box without a node gets the same changes, and shows how the node's host must look in the end.
pub(crate) fn stopped_node_leaves_its_host_as_it_found_it(lab: &mut Lab) {
    let before = [1, OUTSIDE].map(|number| lines(lab, number));
    for interface in 0..4 {
        change(lab, CHANGES[0], interface);
    }
    // The pool's interface has routes, and no address.
    change(
        lab,
        "ip link add bare up type veth peer name cable; ip link set cable up; ip route add 10.80.0.0/24 dev bare",
        0,
    );
    change(lab, "ip route add 10.81.0.0/24 via 10.80.0.1", 0);
    let (address, fields) = (
        std::net::IpAddr::from([10, 80, 0, 100]),
        json!({"interface": "bare", "defaultForwardingMode": "Auto"}),
    );
    lab.api(1)
        .apply(&manifest::address_pool("bare", &[address.to_string()], fields));
    let _may_not_be_ready = lab.guideway(
        1,
        &format!("expose web --port 80 --to {}:80 --check none", lab.v4(OUTSIDE)),
    );
    for seed in 0..4 {
        let mut random = Random::new(seed);
        wait::until("the node has changed its host", || {
            let printed = lines(lab, 1).join("\n");
            let has_all = ["127.103.119.1", "26487", "clsact", "0x6777"]
                .iter()
                .all(|part| printed.contains(part));
            has_all.then_some(()).ok_or(printed)
        });
        for _ in 0..8 {
            change(lab, CHANGES[random.below(CHANGES.len())], random.below(4));
        }
        // The packages run the command, for a node that has crashed.
        if seed % 2 == 0 {
            lab.end(1, Signal::TERM);
        } else {
            lab.signal(1, Signal::KILL);
            lab.end(1, Signal::TERM);
            lab.must(1, "guideway restore-host");
        }
        wait::until_equal(
            &format!("the host after seed {seed}"),
            &added(lab, OUTSIDE, &before[1]),
            || added(lab, 1, &before[0]),
        );
        lab.run(1);
    }
}
