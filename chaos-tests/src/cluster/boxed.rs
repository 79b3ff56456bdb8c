//! Clusters whose nodes have a machine each. Needs root and `ip`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use rustix::process::Signal;

use super::{Cluster, Node, Origin};
use crate::addresses::Addresses;
use crate::api::Api;
use crate::boxes::Boxes;
use crate::hardware::{Hardware, Kept};
use crate::process::{self, Process};
use crate::{binary, credentials, wait};

/// Nodes of such a cluster, unless a test asks for more.
const NODES: u8 = 3;

/// Addresses of endpoints and of clients that the outside has.
const ENDPOINTS: u8 = 8;
const CLIENTS: u8 = 32;

/// The client that asks whether there is traffic, the last there may be.
const ASKING_CLIENT: u8 = 49;

/// Ends soon when it is told to, cuts its log often, and keeps the lines of its sessions beside its disk.
const IMPATIENT: &str = "[shutdown]\ndeadline = \"1s\"\n[store]\nsnapshot_log_bytes = \"1MiB\"\n\
                         [access_log]\nto = \"/etc/guideway/access.log\"\n";

const FILE: &str = "/etc/guideway/guideway.toml";

/// Every local port that there is by itself.
const ALL_PORTS: RangeInclusive<u16> = 32_768..=60_999;

/// What a machine needs that opens hundreds of connections a second to one endpoint: once half of its ports are in `TIME_WAIT` toward
/// that one, the kernel looks through all of those at each `connect`.
const REUSE_PORTS: &str = "echo 1 >/proc/sys/net/ipv4/tcp_tw_reuse";

/// A part of every node that does not do its work, as a negative control: the nodes run another binary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultyPart {
    /// No session is ever pinned.
    PinsOff,
    /// Sessions of a lost node are chosen as any others.
    GraceOff,
    /// Each node hashes flows with a seed of its own.
    SeedsDiffer,
    /// Entries of the log have the time of the node that applies them.
    OwnClock,
    /// A read gives what its node has, without asking the others.
    StaleReads,
    /// No new connection is served while tables are prepared.
    ClosedForChanges,
    /// Descriptors of each plan stay open.
    DescriptorsKept,
    /// Every node holds every floating address.
    EveryNodeOwns,
    /// No node takes a floating address.
    NoNodeOwns,
    /// No node replicates its forwarded flows.
    ReplicationOff,
}

/// What the nodes of a cluster run on, and what they run.
struct Machines<'a> {
    count: u8,
    /// Keys of `data` in every node's configuration, each as `KEY=VALUE`.
    data: &'a [&'a str],
    /// The local ports of the last one.
    few_ports: RangeInclusive<u16>,
    with_hardware: bool,
    part: Option<FaultyPart>,
}

/// The box of a node.
pub(super) fn box_of(index: usize) -> u8 {
    u8::try_from(index + 1).expect("few nodes")
}

/// Starts the node of a box, on hardware of its own if it has some.
pub(super) fn run(boxes: &Boxes, number: u8, hardware: Option<&mut Hardware>, part: Option<FaultyPart>) -> Process {
    let variables = hardware.map(Hardware::begin).unwrap_or_default();
    let variables = variables
        .iter()
        .map(|(name, value)| format!("{name}={} ", value.display()));
    let variables: String = variables.collect();
    let program = part.map_or("guideway".to_owned(), |part| {
        format!("GUIDEWAY_FAULTY_PART={} {}", part.name(), binary::mutant().display())
    });
    boxes.start(number, &format!("env {variables}{program} run --config {FILE}"))
}

impl FaultyPart {
    /// All of them.
    pub const ALL: [FaultyPart; 10] = [
        FaultyPart::PinsOff,
        FaultyPart::GraceOff,
        FaultyPart::SeedsDiffer,
        FaultyPart::OwnClock,
        FaultyPart::StaleReads,
        FaultyPart::ClosedForChanges,
        FaultyPart::DescriptorsKept,
        FaultyPart::EveryNodeOwns,
        FaultyPart::NoNodeOwns,
        FaultyPart::ReplicationOff,
    ];

    /// As the other binary names it.
    pub fn name(self) -> &'static str {
        match self {
            FaultyPart::PinsOff => "pins-off",
            FaultyPart::GraceOff => "grace-off",
            FaultyPart::SeedsDiffer => "seeds-differ",
            FaultyPart::OwnClock => "own-clock",
            FaultyPart::StaleReads => "stale-reads",
            FaultyPart::ClosedForChanges => "closed-for-changes",
            FaultyPart::DescriptorsKept => "descriptors-kept",
            FaultyPart::EveryNodeOwns => "every-node-owns",
            FaultyPart::NoNodeOwns => "no-node-owns",
            FaultyPart::ReplicationOff => "replication-off",
        }
    }
}

impl Cluster {
    /// Starts three nodes in network namespaces of their own, with keys of `data` in every node's configuration set, each as
    /// `KEY=VALUE`, and waits until all vote. The last node has no other local ports than `few_ports`.
    ///
    /// Moves the calling thread into a fourth namespace, which has the addresses of endpoints and clients; what a test does
    /// afterwards happens there.
    pub fn start_in_boxes(data: &[&str], few_ports: RangeInclusive<u16>) -> Cluster {
        Cluster::make_boxes(&Machines {
            count: NODES,
            data,
            few_ports,
            with_hardware: false,
            part: None,
        })
    }

    /// [`Cluster::start_in_boxes`] with a faulty part in every node, if one is named.
    pub fn start_with_fault(part: Option<FaultyPart>, few_ports: RangeInclusive<u16>) -> Cluster {
        Cluster::make_boxes(&Machines {
            count: NODES,
            data: &[],
            few_ports,
            with_hardware: false,
            part,
        })
    }

    /// [`Cluster::start_with_fault`] with so many nodes, each on [`Hardware`] that can be tampered with, and with all its ports.
    pub fn start_on_hardware(nodes: u8, part: Option<FaultyPart>) -> Cluster {
        Cluster::make_boxes(&Machines {
            count: nodes,
            data: &[],
            few_ports: ALL_PORTS,
            with_hardware: true,
            part,
        })
    }

    fn make_boxes(machines: &Machines<'_>) -> Cluster {
        let &Machines {
            count,
            data,
            with_hardware,
            part,
            ..
        } = machines;
        let few_ports = &machines.few_ports;
        // The box that has neither node nor address of one: endpoints and clients are in it.
        let outside = count + 1;
        let boxes = Boxes::make_apart(outside);
        let network = boxes.host(0).octets();
        let addresses = Addresses::alone([network[0], network[1], network[2]]);
        let endpoints = (0..ENDPOINTS).map(|number| addresses.endpoint(number));
        let clients = (0..CLIENTS)
            .chain([ASKING_CLIENT])
            .map(|number| addresses.client(number));
        for address in endpoints.chain(clients) {
            boxes.add_address(outside, address);
        }
        let range = format!("{} {}", few_ports.start(), few_ports.end());
        let narrow = format!("echo '{range}' >/proc/sys/net/ipv4/ip_local_port_range");
        must(&boxes, count, &narrow, &[]);
        boxes.enter(outside);

        let mut started = BTreeMap::new();
        let mut nodes = Vec::new();
        let mut hardware = Vec::new();
        for number in 1..=count {
            if with_hardware {
                let folder = boxes.folder(number);
                hardware.push(Hardware::make(&folder.join("hardware"), &folder.join("data")));
                must(&boxes, number, REUSE_PORTS, &[]);
            }
            configure(&boxes, number, data, with_hardware);
            if number == 1 {
                must(&boxes, number, &format!("guideway init --config {FILE}"), &[]);
                credentials::read(&boxes.folder(number).join("data/admin.kubeconfig"));
            } else {
                join(&boxes, number, 1);
            }
            let process = run(&boxes, number, hardware.last_mut(), part);
            nodes.push(node(&boxes, number, process.pid()));
            started.insert(format!("box-{number}"), process);
        }
        let cluster = Cluster {
            kubeconfig: boxes.folder(1).join("data/admin.kubeconfig"),
            directory: boxes.folder(1),
            origin: Origin::Boxes(boxes),
            nodes,
            started,
            addresses,
            temporary: None,
            hardware,
            part,
        };
        cluster.wait_voting();
        cluster
    }

    /// What a node's process runs on.
    ///
    /// # Panics
    /// The cluster was not started on hardware that can be tampered with.
    pub fn hardware(&self, index: usize) -> &Hardware {
        &self.hardware[index]
    }

    /// Where a node that runs on hardware writes a line for each session that has ended.
    pub fn access_log(&self, index: usize) -> PathBuf {
        let Origin::Boxes(boxes) = &self.origin else {
            panic!("nodes of a demo write such lines among others");
        };
        boxes.folder(box_of(index)).join("access.log")
    }

    /// Kills a node and removes it from the cluster, by the command of another.
    pub fn remove(&mut self, index: usize, through: usize) {
        self.kill(index);
        let number = wait::until("the number of the node", || {
            let number = self.node(index).field(&self.api(through), "/status/id")?;
            number.as_u64().ok_or_else(|| number.to_string())
        });
        self.in_box(through, &format!("guideway remove --config {FILE} {number}"));
    }

    /// Makes a node the only member of its cluster, by its own command: it believes that the others are lost for good.
    pub fn recover(&self, index: usize) {
        self.in_box(index, &format!("guideway recover --config {FILE} --yes"));
    }

    /// Makes a removed node a member again, with an empty disk, and starts it.
    pub fn join_again(&mut self, index: usize, through: usize) {
        self.hardware(index).wipe_disk();
        let Origin::Boxes(boxes) = &self.origin else {
            panic!("nodes of a demo have no machines of their own");
        };
        join(boxes, box_of(index), box_of(through));
        self.start_again(index);
        self.wait_ready(index);
        self.wait_voting();
    }

    /// Cuts the power of these nodes at once: their processes die, and their disks have what was synced and as much of the rest
    /// as `kept` says.
    pub fn cut_power(&mut self, indexes: &[usize], kept: Kept) {
        for index in indexes {
            process::signal(self.node(*index).pid, Signal::KILL);
        }
        for index in indexes {
            self.kill(*index);
            let unseen = self.hardware(*index).unseen();
            assert!(unseen.is_empty(), "what was done to these was not recorded: {unseen:?}");
            self.hardware(*index).cut_power(kept);
        }
    }

    /// The machines of the nodes; the first node is in box 1.
    ///
    /// # Panics
    /// The nodes have no machines of their own.
    pub fn boxes(&self) -> &Boxes {
        let Origin::Boxes(boxes) = &self.origin else {
            panic!("nodes of a demo have no machines of their own");
        };
        boxes
    }

    /// Runs lines of shell on a node's machine.
    ///
    /// # Panics
    /// The nodes have no machines of their own, or the lines fail.
    pub fn in_box(&self, index: usize, lines: &str) {
        must(self.boxes(), box_of(index), lines, &[]);
    }

    /// Lets packets take so long between a node and all others, clients and endpoints too, each way; one node at a time.
    pub fn move_away(&mut self, index: usize, delay_ms: u32) {
        if let Origin::Boxes(boxes) = &mut self.origin {
            boxes.move_away(box_of(index), delay_ms);
        }
    }

    /// Ends what [`Cluster::move_away`] has begun.
    pub fn move_back(&mut self) {
        if let Origin::Boxes(boxes) = &mut self.origin {
            boxes.move_back();
        }
    }

    /// Waits until each node sees that all of them vote.
    fn wait_voting(&self) {
        for index in 0..self.size() {
            wait::until("every node votes", || {
                let nodes = self
                    .api(index)
                    .nodes()
                    .map_err(|error| format!("{error}\n{}", self.output()))?;
                let votes = nodes
                    .iter()
                    .filter(|node| ["leader", "follower"].contains(&node.role.as_str()));
                if votes.count() == self.size() {
                    Ok(())
                } else {
                    Err(format!("{nodes:?}"))
                }
            });
        }
    }
}

/// Makes a node a member, by a token of another.
fn join(boxes: &Boxes, number: u8, through: u8) {
    let token = wait::until("a node gives out a token", || {
        boxes.run(through, &format!("guideway invite --config {FILE}"), &[])
    });
    let token = token.trim_end().lines().last().unwrap_or_default();
    let join = format!("guideway join --config {FILE} --token \"$TOKEN\"");
    must(boxes, number, &join, &[("TOKEN", token)]);
    credentials::read(&boxes.folder(number).join("data/admin.kubeconfig"));
}

fn configure(boxes: &Boxes, number: u8, data: &[&str], with_hardware: bool) {
    let address = boxes.host(number);
    let data: Vec<String> = data.iter().map(|setting| setting.replace('=', " = ")).collect();
    let file = format!(
        "name = \"box-{number}\"\ndata_dir = \"/var/lib/guideway\"\n[peer]\nlisten = \"{address}:7444\"\n\
         [api]\nlisten = \"{address}:7443\"\n{}[data]\n{}\n",
        if with_hardware { IMPATIENT } else { "" },
        data.join("\n")
    );
    must(boxes, number, &format!("cat >{FILE} <<'END'\n{file}END"), &[]);
}

fn node(boxes: &Boxes, number: u8, pid: u32) -> Node {
    let api = format!("https://{}:7443", boxes.host(number));
    Node {
        name: format!("box-{number}"),
        pid,
        address: IpAddr::V4(boxes.host(number)),
        // The page of metrics itself is on loopback.
        metrics: Api::new(&api).url("/metrics"),
        api,
    }
}

fn must(boxes: &Boxes, number: u8, lines: &str, variables: &[(&str, &str)]) {
    if let Err(failure) = boxes.run(number, lines, variables) {
        panic!("box {number}: {failure}");
    }
}
