//! BGP in a lab: BIRD as the router in the outside box, and on each node BIRD or FRR with the output of `guideway bgp-config`.

use std::net::IpAddr;

use super::{Lab, NODES, OUTSIDE};
use crate::process::Process;
use crate::wait;

/// The routing daemons; they end when this is dropped.
#[derive(Debug, Default)]
pub struct Speakers(Vec<Process>);

/// Starts the router, and the daemon of this format (`bird` or `frr`) on each member. A BGP pool must exist.
pub fn start(lab: &Lab, formats: [&str; NODES.len()]) -> Speakers {
    lab.must(
        OUTSIDE,
        "for family in ipv4 ipv6; do echo 1 >/proc/sys/net/$family/fib_multipath_hash_policy; done",
    );
    let mut speakers = Speakers(vec![bird(lab, OUTSIDE, &router(lab))]);
    for (node, format) in lab.members().iter().zip(formats) {
        speakers.add(lab, *node, format);
    }
    speakers
}

impl Speakers {
    /// Starts the daemon of this format on a node.
    pub fn add(&mut self, lab: &Lab, node: u8, format: &str) {
        lab.boxes()
            .ip(node, &format!("route replace default via {}", lab.v4(OUTSIDE)));
        let peers = format!("--peer {} --peer {}", lab.v4(OUTSIDE), lab.v6(OUTSIDE.into()));
        self.add_with(lab, node, format, &peers);
    }

    /// Starts BIRD with this configuration in the outside box.
    pub fn add_router(&mut self, lab: &Lab, config: &str) {
        self.0.push(bird(lab, OUTSIDE, config));
    }

    /// Starts the daemon of this format on a node, with these flags for `guideway bgp-config`.
    pub fn add_with(&mut self, lab: &Lab, node: u8, format: &str, flags: &str) {
        let arguments = format!("bgp-config --format {format} {flags}");
        let config = wait::until("a configuration", || lab.guideway(node, &arguments));
        match format {
            "bird" => self.0.push(bird(lab, node, &config)),
            _ => self.0.extend(frr(lab, node, &config)),
        }
    }
}

/// The nodes through which the router sends packets for an address.
pub fn next_hops(lab: &Lab, address: IpAddr) -> Vec<u8> {
    let family = if address.is_ipv4() { "-4" } else { "-6" };
    let route = lab.boxes().ip(OUTSIDE, &format!("{family} route show exact {address}"));
    let is_hop = |node: &u8| {
        [lab.v4(*node), lab.v6((*node).into())]
            .iter()
            .any(|hop| route.contains(&format!("via {hop} ")))
    };
    NODES.into_iter().filter(is_hop).collect()
}

/// Waits until the router's next hops for an address are exactly these nodes.
pub fn wait_next_hops(lab: &Lab, address: IpAddr, nodes: &[u8]) {
    wait::until(&format!("the router sends {address} to {nodes:?}"), || {
        let found = next_hops(lab, address);
        (found == nodes)
            .then_some(())
            .ok_or_else(|| format!("{found:?}\n{}", lab.output()))
    });
}

/// Waits until the router has a session with every member in both families.
pub(super) fn wait_for_sessions(lab: &Lab) {
    wait::until_equal("the router's established sessions", &(2 * lab.members().len()), || {
        let protocols = lab.must(OUTSIDE, "birdc -s /etc/guideway/bird.ctl show protocols");
        protocols.matches("Established").count()
    });
}

fn router(lab: &Lab) -> String {
    let mut text = format!(
        "router id {};\nprotocol device {{}}\nprotocol bfd {{ interface \"*\" {{ interval 100 ms; multiplier 3; }}; }}\n",
        lab.v4(OUTSIDE)
    );
    for family in ["ipv4", "ipv6"] {
        text += &format!("protocol kernel {{ merge paths on; {family} {{ export all; }}; }}\n");
        for node in NODES {
            let neighbour = if family == "ipv4" {
                lab.v4(node)
            } else {
                lab.v6(node.into())
            };
            text += &format!(
                "protocol bgp {{ local as 64500; neighbor {neighbour} as 64512; bfd on; graceful restart off; connect delay time 1; \
                 connect retry time 2; error wait time 1, 2; {family} {{ import all; export none; }}; }}\n"
            );
        }
    }
    text
}

fn bird(lab: &Lab, number: u8, config: &str) -> Process {
    let folder = lab.boxes().folder(number);
    std::fs::write(folder.join("bird.conf"), config).expect("the folder is writable");
    let folder = folder.display();
    lab.must(number, &format!("bird -p -c {folder}/bird.conf"));
    // BFD gives up after 300 ms. Routers have their own CPUs, whereas here a busy machine would end every session at once.
    let command = format!("nice -n -20 bird -f -c {folder}/bird.conf -s {folder}/bird.ctl");
    lab.boxes().start(number, &command)
}

fn frr(lab: &Lab, node: u8, config: &str) -> Vec<Process> {
    let folder = lab.boxes().folder(node).join("frr").display().to_string();
    lab.must(node, &format!("mkdir {folder}; cd {folder}; chmod a+x ../..; touch empty vtysh.conf; cat >frr.conf <<'END'\n{config}END\nchown -R frr:frr ."));
    let start = |daemon: &str| {
        let control = if daemon == "bfdd" {
            format!("--bfdctl {folder}/bfdd.sock")
        } else {
            String::new()
        };
        let process = lab.boxes().start(
            node,
            &format!("/usr/lib/frr/{daemon} -f {folder}/empty -i {folder}/{daemon}.pid -z {folder}/zserv --vty_socket {folder} -P 0 {control}"),
        );
        let socket = format!("{folder}/{daemon}.vty");
        wait::until(&socket, || std::fs::metadata(&socket).map_err(|_| process.tail()));
        process
    };
    let processes = ["zebra", "bfdd", "bgpd"].map(start);
    lab.must(
        node,
        &format!("vtysh --vty_socket {folder} --config_dir {folder} -f {folder}/frr.conf"),
    );
    processes.into()
}
