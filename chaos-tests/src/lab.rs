//! Three nodes in network namespaces, for floating addresses. Needs root and `ip`.
//!
//! Nodes are numbered from 1, like their boxes. Clients and addresses are on the data network (`eth0`, IPv4 and IPv6); Raft and the
//! API are on a second one (`eth1`), so either can be cut alone. The calling thread moves into a fourth box, with the clients and
//! endpoints. Kernel forwarding needs endpoints in boxes of their own: see [`site`].

pub mod arrivals;
pub mod bgp;
mod binaries;
mod endpoint_link;
pub mod guest_node;
mod host;
pub mod load;
pub mod measure;
pub mod networks;
mod power_cut;
pub mod profile;
mod reports;
mod restore;
pub mod route;
pub mod routed;
pub mod service;
mod silent_clients;
pub mod site;
mod stopwatch;
pub mod transparency;
pub mod truth;
pub mod witness;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::path::PathBuf;

use rustix::process::Signal;
use serde_json::{Value, json};

use self::profile::{Feature, Profile};
use crate::api::Api;
use crate::boxes::Boxes;
use crate::guest::Guest;
use crate::hardware::Hardware;
use crate::in_place::reported_pid;
use crate::member::{Launch, Member};
use crate::process::{self, Process};
use crate::{binary, manifest, program, unit, unprivileged, wait};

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
    /// As root, with the mutant binary and this value of `GUIDEWAY_FAULTY_PART`.
    Mutant(&'static str),
}

impl Setup {
    /// The sandbox of the systemd unit, with its capabilities.
    pub fn unit() -> Setup {
        Setup::Sandboxed(unit::setting("AmbientCapabilities").join(" "))
    }
}

/// What a lab consists of.
#[derive(Clone, Debug)]
pub struct Layout {
    /// The number of boxes; those after [`OUTSIDE`] are empty.
    pub boxes: u8,
    /// The number of nodes at the start; [`Lab::join`] adds the others.
    pub members: u8,
    /// Keys of the nodes' configuration file with their values, in TOML.
    pub settings: BTreeMap<&'static str, &'static str>,
    /// The nodes' hosts and the cabling.
    pub profile: Profile,
}

impl Default for Layout {
    fn default() -> Layout {
        Layout {
            boxes: OUTSIDE,
            members: 3,
            settings: BTreeMap::from([
                ("start.wait", "\"2s\""),
                ("shutdown.deadline", "\"1s\""),
                ("access_log.to", "\"off\""),
            ]),
            profile: Profile::default(),
        }
    }
}

impl Layout {
    /// Sets a key of the nodes' configuration file.
    #[must_use]
    pub fn with(mut self, key: &'static str, value: &'static str) -> Layout {
        self.settings.insert(key, value);
        self
    }

    /// No UDP flow times out, also while other cases run.
    #[must_use]
    pub fn keeping_flows(self) -> Layout {
        self.with("data.udp_idle_timeout", "\"1h\"")
    }

    /// Slow heartbeats. On a busy machine, a stall of three default intervals causes a failover.
    #[must_use]
    pub fn patient(self) -> Layout {
        self.with("failover.heartbeat_interval", "\"300ms\"")
    }
}

/// A running lab. Dropping it ends its processes and removes its namespaces.
#[derive(Debug)]
pub struct Lab {
    running: BTreeMap<u8, Process>,
    /// The PIDs of the processes that have taken over in an in-place upgrade.
    upgraded: BTreeMap<u8, u32>,
    /// When a node last got SIGKILL.
    last_kill: Option<std::time::SystemTime>,
    forecast: Option<truth::Forecast>,
    daemons: BTreeMap<(u8, Feature), Process>,
    guest: Option<Guest>,
    hardware: BTreeMap<u8, Hardware>,
    launchers: BTreeMap<u8, Member>,
    launch: Launch,
    setup: Setup,
    layout: Layout,
    members: Vec<u8>,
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
        Lab::start_with(setup, &Layout::default())
    }

    /// [`Lab::start`] with another layout.
    pub fn start_with(setup: &Setup, layout: &Layout) -> Lab {
        let boxes = Boxes::make_apart(layout.boxes);
        boxes.add_second_network();
        boxes.enter(OUTSIDE);
        let mut lab = Lab {
            running: BTreeMap::new(),
            upgraded: BTreeMap::new(),
            last_kill: None,
            forecast: None,
            daemons: BTreeMap::new(),
            guest: None,
            hardware: BTreeMap::new(),
            launchers: BTreeMap::new(),
            launch: Launch::default(),
            setup: setup.clone(),
            layout: layout.clone(),
            members: Vec::new(),
            boxes,
        };
        for number in 1..=layout.boxes {
            lab.boxes
                .ip(number, &format!("addr add {}/64 dev eth0 nodad", lab.v6(number.into())));
            if lab.has(Feature::TwoNics) {
                lab.boxes
                    .ip(number, &format!("addr add {}/64 dev eth1 nodad", lab.second_v6(number)));
            }
        }
        lab.add_back_ends();
        if let Setup::Sandboxed(capabilities) = setup {
            // The build directory may be closed to other users.
            let (folder, copy) = (lab.boxes.folder(OUTSIDE), lab.boxes.folder(OUTSIDE).join("guideway"));
            std::fs::copy(binary::guideway(), &copy).expect("the binary can be copied");
            program::must(program::command("chmod").arg("a+rx").args(folder.parent()));
            let sandbox = unit::sandbox(&folder, capabilities);
            lab.launch.prefix = sandbox.split_whitespace().map(str::to_owned).collect();
            lab.launch.binary = Some(copy);
        }
        if let Setup::Mutant(part) = setup {
            lab.launch = Launch::mutant(part);
        }
        let has_witness = lab.has(Feature::Witness);
        (u8::from(has_witness)..layout.members).for_each(|_| lab.add_member());
        if has_witness {
            lab.add_witness();
        }
        lab.wait_for_voters();
        lab
    }

    /// Starts the next node, and waits until it votes.
    pub fn join(&mut self) {
        self.add_member();
        self.wait_for_voters();
    }

    fn add_member(&mut self) {
        let node = NODES[self.members.len()];
        let folder = self.boxes.folder(node);
        if matches!(self.setup, Setup::Hardware) {
            self.hardware
                .insert(node, Hardware::make(&folder.join("hardware"), &folder.join("data")));
        }
        self.set_up_host(node);
        let launcher = self.launcher(node);
        launcher.enrol(self.launchers.get(&1));
        self.launchers.insert(node, launcher);
        if matches!(self.setup, Setup::Sandboxed(_)) {
            unprivileged::own(&folder);
        }
        self.members.push(node);
        self.run(node);
    }

    /// Waits until every member votes, a witness too.
    pub fn wait_for_voters(&self) {
        let voters = self.members.len() + usize::from(self.has(Feature::Witness));
        for node in &self.members {
            wait::until("every member votes", || self.api(*node).voters(voters));
        }
    }

    /// Writes a node's configuration. `/etc/guideway` in a setting stands for its directory.
    fn launcher(&self, node: u8) -> Member {
        let mut launcher = Member::in_box(&self.boxes, node, self.boxes.second_host(node));
        let folder = self.boxes.folder(node).display().to_string();
        for (key, value) in &self.layout.settings {
            launcher.set(&format!("{key} = {}", value.replace("/etc/guideway", &folder)));
        }
        launcher
    }

    /// The nodes that have joined, without a witness.
    pub fn members(&self) -> &[u8] {
        &self.members
    }

    /// The nodes that have been started and not ended.
    pub fn running(&self) -> Vec<u8> {
        self.running.keys().copied().collect()
    }

    /// Runs `action` in a box: the sockets, threads and processes that it creates stay there.
    pub fn inside<T>(&self, number: u8, action: impl FnOnce() -> T) -> T {
        self.boxes.enter(number);
        let result = action();
        self.boxes.enter(OUTSIDE);
        result
    }

    /// The boxes.
    pub fn boxes(&self) -> &Boxes {
        &self.boxes
    }

    /// An IPv4 address of the data network; the first ones are the boxes'.
    pub fn v4(&self, last: u8) -> IpAddr {
        self.boxes.host(last).into()
    }

    /// The same for IPv6.
    pub fn v6(&self, last: u16) -> IpAddr {
        Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, last).into()
    }

    /// An IPv6 address of the second network, which has them only with [`Feature::TwoNics`].
    pub fn second_v6(&self, last: u8) -> IpAddr {
        Ipv6Addr::new(0x2001, 0xdb8, 1, 0, 0, 0, 0, last.into()).into()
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
    pub fn try_run(&self, number: u8, lines: &str) -> Result<String, String> {
        match self.guest(number) {
            Some(guest) => guest.run(lines),
            None => self.boxes.run(number, lines, &[]),
        }
    }

    /// [`Lab::try_run`]; panics if a command fails.
    pub fn must(&self, number: u8, lines: &str) -> String {
        let ran = self.try_run(number, lines);
        ran.unwrap_or_else(|failure| panic!("box {number}: {failure}"))
    }

    /// Runs `guideway` on a node against that node; returns standard output and standard error.
    pub fn guideway(&self, node: u8, arguments: &str) -> Result<String, String> {
        self.try_run(node, &format!("guideway {arguments} --config {FILE} 2>&1"))
    }

    /// Starts the process of a node, without waiting for it.
    pub fn run(&mut self, node: u8) {
        let launch = self.launch.clone().on(self.hardware.get_mut(&node));
        self.running.insert(node, self.launchers[&node].spawn_with(&launch));
    }

    /// The process of a node.
    pub fn process(&self, node: u8) -> &Process {
        &self.running[&node]
    }

    /// The disk of a node in [`Setup::Hardware`].
    pub fn hardware(&self, node: u8) -> &Hardware {
        &self.hardware[&node]
    }

    /// Upgrades a node in place to the same binary.
    pub fn upgrade(&mut self, node: u8) {
        self.upgrade_with(node, "");
    }

    /// [`Lab::upgrade`] with more flags.
    pub fn upgrade_with(&mut self, node: u8, flags: &str) {
        let output = self.guideway(node, &format!("upgrade --timeout 50 {flags}"));
        let output = output.unwrap_or_else(|failure| panic!("{failure}\n{}", self.output()));
        self.adopt(node, reported_pid(&output));
    }

    /// Notes the process that has taken over a node.
    pub fn adopt(&mut self, node: u8, pid: u32) {
        self.upgraded.insert(node, pid);
    }

    /// The process that serves on a node, also after an upgrade.
    pub fn pid(&self, node: u8) -> u32 {
        let upgraded = self.upgraded.get(&node).copied();
        upgraded.unwrap_or_else(|| self.process(node).pid())
    }

    /// Checks that a node runs as `nobody`, with a system call filter.
    #[track_caller]
    pub fn assert_sandboxed(&self, node: u8) {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid(node))).expect("it runs");
        assert!(
            status.contains("Uid:\t65534") && status.contains("Seccomp:\t2"),
            "{status}"
        );
    }

    /// Sends a signal to the process that serves on a node.
    pub fn signal(&self, node: u8, signal: Signal) {
        process::signal(self.pid(node), signal);
    }

    /// Ends the process of a node with this signal, and waits until it is gone.
    pub fn end(&mut self, node: u8, signal: Signal) {
        if let Some(pid) = self.upgraded.remove(&node) {
            process::signal(pid, signal);
            // The directory of a zombie's threads empties when the last has closed the files.
            wait::until("the upgraded process ends", || {
                let threads = std::fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
                let has_ended = !process::is_running(pid) && threads <= 1;
                has_ended.then_some(()).ok_or_else(|| self.output())
            });
        }
        if let Some(mut process) = self.running.remove(&node)
            && process.exited().is_none()
        {
            process.end(signal);
        }
        // Only now: the BPF program opens flows until the dying process has closed its files.
        if signal == Signal::KILL {
            self.last_kill = Some(std::time::SystemTime::now());
        }
    }

    /// Drops every frame that a node sends (`ingress`) or would receive (`egress`) at a switch port, while the link stays up.
    pub fn drop_frames(&self, port: &str, direction: &str) {
        self.boxes.on_switch(&format!(
            "nft 'add table netdev faults; add chain netdev faults {port}_{direction} \
             {{ type filter hook {direction} device {port} priority 0; policy drop; }}'"
        ));
    }

    /// Drops a random share of the frames that the nodes send on the second network.
    pub fn lose_frames(&self, percent: u8) {
        for node in NODES {
            self.boxes.on_switch(&format!(
                "nft 'add table netdev faults; add chain netdev faults loss{node} \
                 {{ type filter hook ingress device second{node} priority 0; }}; \
                 add rule netdev faults loss{node} numgen random mod 100 < {percent} drop'"
            ));
        }
    }

    /// Ends every [`Lab::drop_frames`] and [`Lab::lose_frames`].
    pub fn pass_frames(&self) {
        self.boxes.on_switch("nft delete table netdev faults");
    }

    /// The Raft leader.
    pub fn leader(&self) -> u8 {
        self.leader_among(&self.running())
    }

    /// Waits until the first of these nodes reports one of them as the leader.
    pub fn leader_among(&self, among: &[u8]) -> u8 {
        wait::until("a leader", || {
            let nodes = self.api(*among.first().ok_or("no node runs")?).nodes()?;
            let leads = |node: &u8| {
                nodes
                    .iter()
                    .any(|seen| seen.name == name(*node) && seen.role == "leader")
            };
            among.iter().copied().find(leads).ok_or_else(|| format!("{nodes:?}"))
        })
    }

    /// The nodes whose kernel has an address.
    pub fn holders(&self, address: IpAddr) -> Vec<u8> {
        NODES
            .into_iter()
            .filter(|node| match self.guest(*node) {
                Some(guest) => !guest.must(&format!("ip -o addr show to {address}")).is_empty(),
                None => self.boxes.has_address(*node, address),
            })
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

    /// Waits until every node reports that the address has one owner, and the other members as successors; returns the owner and the status.
    pub fn settled(&self, address: IpAddr) -> (u8, Value) {
        wait::until(&format!("{address} has an owner and its successors"), || {
            let path = crate::api::path_of(&manifest::floating_address(address));
            let holders = self.holders(address);
            let mut found = Err(String::new());
            for &node in &self.members {
                let status = self.api(node).get(&path).map_err(|error| error.to_string())?.json()["status"].take();
                let is_ready = status["successors"]
                    .as_array()
                    .is_some_and(|nodes| nodes.len() + 1 == self.members.len())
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
            // Starting the CLI takes seconds in a guest.
            let from = if self.guest(node).is_some() { 1 } else { node };
            self.guideway(from, &format!("address move {address} --to {}", name(node)))?;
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

impl Drop for Lab {
    /// A graceful stop would wait for peers that have stopped already.
    fn drop(&mut self) {
        for process in self.running.values_mut() {
            if process.exited().is_none() {
                process.signal(Signal::KILL);
            }
        }
    }
}
