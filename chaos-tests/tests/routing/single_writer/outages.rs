//! While a quorum exists, the address goes to a node that can serve the writer. The simulation has the time limit and the other faults.

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use guideway_chaos_tests::lab::route::Route;
use guideway_chaos_tests::lab::site::{IPV4, Site};
use guideway_chaos_tests::lab::{OUTSIDE, bgp, name};
use guideway_chaos_tests::manifest;
use guideway_chaos_tests::wait::{self, StopOnDrop};
use serde_json::json;

use super::data_paths::{FIRST, SECOND, routes};
use super::wait_for_writer;

/// Returns the leader, and a follower that gets clients.
fn load_follower(site: &Site) -> (u8, u8) {
    let leader = site.lab.leader_among(site.lab.members());
    let follower = *(site.lab.members().iter().find(|node| **node != leader)).expect("a follower");
    if !site.lab.holders(site.addresses[IPV4]).contains(&follower) {
        site.lab.move_to(site.addresses[IPV4], follower);
    }
    (leader, follower)
}

fn wait_until_served_without(site: &Site, routes: &[Route], faulty: u8, writer: u8) {
    let address = site.addresses[IPV4];
    let others = Vec::from_iter(site.lab.members().iter().copied().filter(|node| *node != faulty));
    if address == site.lab.v4(100) {
        site.lab.sole_owner(address, &others);
    } else {
        bgp::wait_next_hops(&site.lab, address, &others);
    }
    for route in routes {
        route.wait_for_all(IPV4, route.mode.name(), |greeting| greeting.endpoint == writer);
    }
}

fn wait_until_unready(site: &Site, node: u8) {
    wait::until("/readyz fails", || {
        let answer = site.lab.api(node).get("/readyz").map_err(|error| error.to_string())?;
        (answer.status == 503).then_some(()).ok_or_else(|| answer.text())
    });
}

fn wait_for_problem(site: &Site, asked: u8, faulty: u8, reason: &str) {
    let is_wanted = |line: &str| line.contains(&name(faulty)) && line.contains(reason);
    wait::until(reason, || match site.lab.guideway(asked, "status --check") {
        Err(output) if output.lines().any(is_wanted) => Ok(()),
        Ok(output) | Err(output) => Err(output),
    });
}

/// Another program keeps filling the disk, and so takes the room of the ballast too.
pub(crate) fn full_disk_moves_the_address(site: &mut Site) {
    let (mut routes, stop) = (routes(site), AtomicBool::new(false));
    let (leader, follower) = load_follower(site);
    let (disk, ballast) = (
        site.lab.hardware(follower),
        site.lab.boxes().folder(follower).join("data/ballast"),
    );
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        scope.spawn(|| {
            while !stop.load(Relaxed) {
                disk.fill_disk();
                wait::pause();
            }
            disk.free_disk();
        });
        wait::until_equal("the ballast", &false, || ballast.exists());
        // Users cannot write now, but the votes on a lost replica go into the log.
        routes.iter_mut().for_each(|route| drop(route.servers.remove(&SECOND)));
        wait_until_served_without(site, &routes, follower, FIRST);
        wait_until_unready(site, follower);
        wait_for_problem(site, leader, follower, "LeaseRenewalFailing");
    });
}

/// Stops the frames between the two nodes on these interfaces and switch ports, all at once.
fn cut_apart(site: &Site, links: &[(&str, &str)]) {
    let directions = links.iter().flat_map(|link| [(link, (1, 2)), (link, (2, 1))]);
    let rules = Vec::from_iter(directions.map(|((interface, port), (from, to))| {
        format!(
            "add chain netdev faults {port}{to} {{ type filter hook egress device {port}{to} priority 0; }}; \
             add rule netdev faults {port}{to} ether saddr {} drop",
            mac_address(site, from, interface)
        )
    }));
    let script = format!("nft 'add table netdev faults; {}'", rules.join("; "));
    site.lab.boxes().on_switch(&script);
}

fn mac_address(site: &Site, node: u8, interface: &str) -> String {
    let text = site.lab.must(node, &format!("cat /sys/class/net/{interface}/address"));
    text.trim().to_owned()
}

/// The follower may take the leader's address too, and gives it up once it has no leader. That is a race, so the test sets the ARP entry
/// that it leaves behind. The clients send nothing meanwhile, so only an announcement can correct it.
pub(crate) fn clients_return_from_a_node_that_claimed_the_address_and_gave_it_up(site: &mut Site) {
    let (routes, address) = (routes(site), site.addresses[IPV4]);
    let (leader, follower) = load_follower(site);
    site.lab.move_to(address, leader);
    wait_until_served_without(site, &routes, follower, FIRST);
    cut_apart(site, &[("eth1", "second"), ("eth0", "port")]);
    wait_until_unready(site, follower);
    wait::until_equal("the holders", &vec![leader], || site.lab.holders(address));
    let [owner, rival] = [leader, follower].map(|node| mac_address(site, node, "eth0"));
    let mislead = format!(
        "ip neighbour change {address} lladdr {rival} nud stale dev $(ip -o route get {address} | cut -d' ' -f3)"
    );
    site.lab.must(OUTSIDE, &mislead);
    wait::until("the clients' ARP entry", || {
        let entry = site.lab.must(OUTSIDE, &format!("ip neighbour show {address}"));
        entry.contains(&owner).then_some(()).ok_or(entry)
    });
    wait_until_served_without(site, &routes, follower, FIRST);
    site.lab.pass_frames();
    site.lab.wait_for_voters();
}

/// Cuts the peer network between the two nodes, and then the data network as well, as isolated switch ports do.
pub(crate) fn leader_serves_while_the_nodes_are_cut_apart(site: &mut Site) {
    let routes = routes(site);
    for links in [&[("eth1", "second")][..], &[("eth1", "second"), ("eth0", "port")]] {
        let (leader, follower) = load_follower(site);
        cut_apart(site, links);
        wait_until_served_without(site, &routes, follower, FIRST);
        wait_until_unready(site, follower);
        assert!(site.lab.guideway(leader, "status --check").is_err());
        site.lab.pass_frames();
        site.lab.wait_for_voters();
        site.lab.settled(site.addresses[IPV4]);
    }
}

/// The next writer is down at first, as a replica is, so that it needs votes.
pub(crate) fn node_that_reaches_no_endpoint_does_not_veto_a_failover(site: &mut Site) {
    let mut routes = routes(site);
    let (leader, follower) = load_follower(site);
    for route in &mut routes {
        route.servers.remove(&SECOND);
        let (backend, writer) = (
            manifest::backend(&route.name, &[]),
            SocketAddr::new(site.lab.v4(FIRST), route.port),
        );
        wait::until_equal("the eligible endpoints", &json!([writer]), || {
            site.lab.api(leader).read(&backend)["status"]["writer"]["eligible"].take()
        });
    }
    let node = site.lab.v4(follower);
    let rule = format!("chain input {{ type filter hook input priority 0; ip saddr {node} drop; }}");
    for endpoint in [FIRST, SECOND] {
        site.lab
            .must(endpoint, &format!("nft 'add table ip isolation {{ {rule}; }}'"));
    }
    wait_until_served_without(site, &routes, follower, FIRST);
    for route in &mut routes {
        route.servers = [(SECOND, route.start_server(site, SECOND, route.port))].into();
        wait_for_writer(site, leader, &route.name, |writer| writer == SECOND);
    }
    wait_until_served_without(site, &routes, follower, SECOND);
}
