//! Three nodes in network namespaces, for floating addresses. Needs root and `ip`.
//!
//! Nodes are numbered from 1, like their boxes. Clients and addresses are on the data network (`eth0`, IPv4 and IPv6); Raft and the
//! API are on a second one (`eth1`), so either can be cut alone. The calling thread moves into a fourth box, with the clients and
//! endpoints.

pub mod bgp;
pub mod measure;
mod stopwatch;
pub mod traffic;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::path::PathBuf;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::api::Api;
use crate::boxes::Boxes;
use crate::hardware::Hardware;
use crate::process::Process;
use crate::{binary, credentials, manifest, program, unit, unprivileged, wait};

/// The nodes.
pub const NODES: [u8; 3] = [1, 2, 3];

/// The box of clients, endpoints and the router.
pub const OUTSIDE: u8 = 4;

const FILE: &str = "/etc/guideway/guideway.toml";

/// How the nodes run.
#[derive(Clone, Debug, Default)]
pub enum Setup {
    /// As root.
    #[default]
    Plain,
    /// As root, on disks that can be slowed.
    Hardware,
    /// As `nobody` in the systemd unit's sandbox, with these capabilities.
    Sandboxed(String),
}

/// A running lab. Dropping it ends its processes and removes its namespaces.
#[derive(Debug)]
pub struct Lab {
    running: BTreeMap<u8, Process>,
    hardware: BTreeMap<u8, Hardware>,
    /// What stands before `run` in a node's command line.
    program: String,
    boxes: Boxes,
}

/// The name of a node.
pub fn name(node: u8) -> String {
    format!("box-{node}")
}

/// The nodes but one.
pub fn others(node: u8) -> Vec<u8> {
    NODES.into_iter().filter(|other| *other != node).collect()
}

impl Lab {
    /// Starts three nodes and waits until all vote.
    pub fn start(setup: &Setup) -> Lab {
        let boxes = Boxes::make_apart(OUTSIDE);
        boxes.add_second_network();
        boxes.enter(OUTSIDE);
        let mut lab = Lab {
            running: BTreeMap::new(),
            hardware: BTreeMap::new(),
            program: "guideway".to_owned(),
            boxes,
        };
        for number in 1..=OUTSIDE {
            lab.boxes
                .ip(number, &format!("addr add {}/64 dev eth0 nodad", lab.v6(number.into())));
        }
        if let Setup::Sandboxed(capabilities) = setup {
            // The build directory may be closed to other users.
            let (folder, copy) = (lab.boxes.folder(OUTSIDE), lab.boxes.folder(OUTSIDE).join("guideway"));
            std::fs::copy(binary::guideway(), &copy).expect("the binary can be copied");
            program::must(program::command("chmod").arg("a+rx").args(folder.parent()));
            lab.program = format!("{} {}", unit::sandbox(&folder, capabilities), copy.display());
        }
        for node in NODES {
            let folder = lab.boxes.folder(node);
            if matches!(setup, Setup::Hardware) {
                lab.hardware
                    .insert(node, Hardware::make(&folder.join("hardware"), &folder.join("data")));
            }
            lab.enrol(node);
            if matches!(setup, Setup::Sandboxed(_)) {
                unprivileged::own(&folder);
            }
            lab.run(node);
        }
        for node in NODES {
            wait::until("three voters", || lab.api(node).voters(NODES.len()));
        }
        lab
    }

    fn enrol(&self, node: u8) {
        let (name, address) = (name(node), self.boxes.second_host(node));
        let file = format!(
            "name = \"{name}\"\ndata_dir = \"/var/lib/guideway\"\npeer.listen = \"{address}:7444\"\n\
             api.listen = \"{address}:7443\"\nstart.wait = \"2s\"\nshutdown.deadline = \"1s\"\naccess_log.to = \"off\"\n"
        );
        self.must(node, &format!("cat >{FILE} <<'END'\n{file}END"));
        if node == 1 {
            self.must(node, "guideway init");
        } else {
            let invitation = wait::until("a token", || self.boxes.run(1, "guideway invite", &[]));
            self.must(
                node,
                &format!(
                    "guideway join --token '{}'",
                    invitation.trim_end().lines().last().unwrap_or_default()
                ),
            );
        }
        credentials::read(&self.kubeconfig(node));
    }

    /// The boxes.
    pub fn boxes(&self) -> &Boxes {
        &self.boxes
    }

    /// An IPv4 address of the data network; those up to [`OUTSIDE`] are the boxes'.
    pub fn v4(&self, last: u8) -> IpAddr {
        self.boxes.host(last).into()
    }

    /// The same for IPv6.
    pub fn v6(&self, last: u16) -> IpAddr {
        Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, last).into()
    }

    /// The API of a node, on the second network.
    pub fn api(&self, node: u8) -> Api {
        Api::new(&format!("https://{}:7443", self.boxes.second_host(node)))
    }

    /// The administrator's kubeconfig on a node.
    pub fn kubeconfig(&self, node: u8) -> PathBuf {
        self.boxes.folder(node).join("data/admin.kubeconfig")
    }

    /// Runs shell commands in a box, and returns their output.
    pub fn must(&self, number: u8, lines: &str) -> String {
        let ran = self.boxes.run(number, lines, &[]);
        ran.unwrap_or_else(|failure| panic!("box {number}: {failure}"))
    }

    /// Runs `guideway` on a node against that node; returns standard output and standard error.
    pub fn guideway(&self, node: u8, arguments: &str) -> Result<String, String> {
        self.boxes
            .run(node, &format!("guideway {arguments} --config {FILE} 2>&1"), &[])
    }

    /// Starts the process of a node, without waiting for it.
    pub fn run(&mut self, node: u8) {
        let variables = self.hardware.get_mut(&node).map(Hardware::begin).unwrap_or_default();
        let variables: String = variables
            .iter()
            .map(|(name, value)| format!("{name}={} ", value.display()))
            .collect();
        let process = self
            .boxes
            .start(node, &format!("env {variables}{} run --config {FILE}", self.program));
        self.running.insert(node, process);
    }

    /// The process of a node.
    pub fn process(&self, node: u8) -> &Process {
        &self.running[&node]
    }

    /// The disk of a node in [`Setup::Hardware`].
    pub fn hardware(&self, node: u8) -> &Hardware {
        &self.hardware[&node]
    }

    /// Ends the process of a node with this signal, and waits until it is gone.
    pub fn end(&mut self, node: u8, signal: Signal) {
        if let Some(mut process) = self.running.remove(&node) {
            process.end(signal);
        }
    }

    /// Takes both links down and kills the process, so that the node says nothing more.
    pub fn cut_power(&mut self, node: u8) {
        self.process(node).signal(Signal::STOP);
        self.boxes
            .on_switch(&format!("ip link set port{node} down; ip link set second{node} down"));
        self.end(node, Signal::KILL);
        self.boxes.ip(node, "addr flush dynamic");
    }

    /// Ends [`Lab::cut_power`], without waiting for the node.
    pub fn power_on(&mut self, node: u8) {
        self.boxes
            .on_switch(&format!("ip link set port{node} up; ip link set second{node} up"));
        self.run(node);
    }

    /// Drops every frame that a node sends (`ingress`) or would receive (`egress`) at a switch port, while the link stays up.
    pub fn drop_frames(&self, port: &str, direction: &str) {
        self.boxes.on_switch(&format!(
            "nft 'add table netdev faults; add chain netdev faults {port}_{direction} \
             {{ type filter hook {direction} device {port} priority 0; policy drop; }}'"
        ));
    }

    /// Ends every [`Lab::drop_frames`].
    pub fn pass_frames(&self) {
        self.boxes.on_switch("nft delete table netdev faults");
    }

    /// The Raft leader.
    pub fn leader(&self) -> u8 {
        wait::until("a leader", || {
            let nodes = self.api(*self.running.keys().next().ok_or("no node runs")?).nodes()?;
            let leads = |node: &u8| {
                nodes
                    .iter()
                    .any(|seen| seen.name == name(*node) && seen.role == "leader")
            };
            NODES.into_iter().find(leads).ok_or_else(|| format!("{nodes:?}"))
        })
    }

    /// The nodes whose kernel has an address.
    pub fn holders(&self, address: IpAddr) -> Vec<u8> {
        NODES
            .into_iter()
            .filter(|node| self.boxes.has_address(*node, address))
            .collect()
    }

    /// Waits until exactly one node has an address, and it is one of `among`.
    pub fn sole_owner(&self, address: IpAddr, among: &[u8]) -> u8 {
        wait::until(&format!("one of {among:?} alone has {address}"), || {
            match self.holders(address)[..] {
                [owner] if among.contains(&owner) => Ok(owner),
                ref holders => Err(format!("{holders:?} have it\n{}", self.output())),
            }
        })
    }

    /// Waits until every node reports that the address has this one owner and two successors; returns the owner and the status.
    pub fn settled(&self, address: IpAddr) -> (u8, Value) {
        wait::until(&format!("{address} has an owner and two successors"), || {
            let path = crate::api::path_of(&manifest::floating_address(address));
            let holders = self.holders(address);
            let mut found = Err(String::new());
            for node in NODES {
                let status = self.api(node).get(&path).map_err(|error| error.to_string())?.json()["status"].take();
                let is_ready = status["successors"].as_array().is_some_and(|nodes| nodes.len() == 2)
                    && status["conditions"]
                        .as_array()
                        .is_some_and(|all| all.iter().all(|one| one["status"] == "True"));
                match holders[..] {
                    [owner] if is_ready && status["owner"] == name(owner) => found = Ok((owner, status)),
                    _ => return Err(format!("{holders:?} have it; {status}\n{}", self.output())),
                }
            }
            found
        })
    }

    /// Moves an address to a node, and waits until it has settled there.
    pub fn move_to(&self, address: IpAddr, node: u8) {
        wait::until(&format!("{address} moves to box {node}"), || {
            self.settled(address);
            self.guideway(node, &format!("address move {address} --to {}", name(node)))?;
            (self.settled(address).0 == node)
                .then_some(())
                .ok_or("it is elsewhere".to_owned())
        });
    }

    /// Creates the Layer 2 pool `public` with the IPv4 addresses from .100 to .109 and the IPv6 addresses from ::100 to ::10f.
    pub fn add_pool(&self) {
        let addresses = [
            format!("{}-{}", self.v4(100), self.v4(109)),
            format!("{}/124", self.v6(0x100)),
        ];
        self.api(1)
            .apply(&manifest::address_pool("public", &addresses, json!({})));
    }

    /// The last lines of each running node.
    pub fn output(&self) -> String {
        let tails = self
            .running
            .iter()
            .map(|(node, process)| format!("== box {node}\n{}\n", process.tail()));
        tails.collect()
    }
}
