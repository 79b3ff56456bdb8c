//! Clusters with a network namespace (a box) per node. Needs root and `ip`.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use rustix::process::Signal;

use super::Cluster;
use crate::addresses::Addresses;
use crate::boxes::Boxes;
use crate::hardware::{Hardware, Kept};
use crate::member::{Launch, Member};
use crate::{process, wait};

/// The default cluster size.
const NODES: u8 = 3;

/// The number of endpoint and client addresses in the test's namespace.
const ENDPOINTS: u8 = 8;
const CLIENTS: u8 = 32;

/// The client number that `wait_traffic` uses.
const PROBE_CLIENT: u8 = 49;

/// The kernel's default ephemeral port range.
const ALL_PORTS: RangeInclusive<u16> = 32_768..=60_999;

/// Needed for hundreds of connections per second to one endpoint: once half of the ports are in `TIME_WAIT`, each
/// `connect` scans all of those.
const REUSE_PORTS: &str = "echo 1 >/proc/sys/net/ipv4/tcp_tw_reuse";

/// A bug that the mutant binary injects into every node, as a negative control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultyPart {
    /// No session is ever pinned.
    PinsOff,
    /// There is no failover grace period.
    GraceOff,
    /// Each node hashes flows with a seed of its own.
    SeedsDiffer,
    /// Nodes apply log entries with their local time.
    OwnClock,
    /// Reads skip the quorum check.
    StaleReads,
    /// No new connection is served while tables are prepared.
    ClosedForChanges,
    /// Each plan leaks file descriptors.
    DescriptorsKept,
    /// Every node holds every floating address.
    EveryNodeOwns,
    /// No node takes a floating address.
    NoNodeOwns,
    /// No node replicates its forwarded flows.
    ReplicationOff,
}

/// The options of a cluster in namespaces.
struct Options<'a> {
    count: u8,
    /// `KEY=VALUE` settings for every node's `data` section.
    data: &'a [&'a str],
    /// The last node's ephemeral port range.
    few_ports: RangeInclusive<u16>,
    with_hardware: bool,
    part: Option<FaultyPart>,
}

/// The box of a node.
fn box_of(index: usize) -> u8 {
    u8::try_from(index + 1).expect("few nodes")
}

impl FaultyPart {
    /// Every injected bug.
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

    /// The value of `GUIDEWAY_FAULTY_PART`.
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
    /// Starts three nodes in network namespaces, and waits until all are voters. `data` has `KEY=VALUE` settings for
    /// the `data` section, and `few_ports` is the last node's ephemeral port range.
    ///
    /// Moves the calling thread into a fourth namespace, which has the addresses of endpoints and clients.
    pub fn start_in_boxes(data: &[&str], few_ports: RangeInclusive<u16>) -> Cluster {
        Cluster::make_boxes(&Options {
            count: NODES,
            data,
            few_ports,
            with_hardware: false,
            part: None,
        })
    }

    /// [`Cluster::start_in_boxes`] with an optional injected bug.
    pub fn start_with_fault(part: Option<FaultyPart>, few_ports: RangeInclusive<u16>) -> Cluster {
        Cluster::make_boxes(&Options {
            count: NODES,
            data: &[],
            few_ports,
            with_hardware: false,
            part,
        })
    }

    /// [`Cluster::start_with_fault`] with `nodes` nodes, each with [`Hardware`] and the default ephemeral ports.
    pub fn start_on_hardware(nodes: u8, part: Option<FaultyPart>) -> Cluster {
        Cluster::make_boxes(&Options {
            count: nodes,
            data: &[],
            few_ports: ALL_PORTS,
            with_hardware: true,
            part,
        })
    }

    fn make_boxes(options: &Options<'_>) -> Cluster {
        let &Options {
            count,
            data,
            with_hardware,
            part,
            ..
        } = options;
        let few_ports = &options.few_ports;
        // The namespace of endpoints and clients.
        let outside = count + 1;
        let boxes = Boxes::make_apart(outside);
        let network = boxes.host(0).octets();
        let addresses = Addresses::alone([network[0], network[1], network[2]]);
        let endpoints = (0..ENDPOINTS).map(|number| addresses.endpoint(number));
        let clients = (0..CLIENTS)
            .chain([PROBE_CLIENT])
            .map(|number| addresses.client(number));
        for address in endpoints.chain(clients) {
            boxes.add_address(outside, address);
        }
        let range = format!("{} {}", few_ports.start(), few_ports.end());
        let narrow = format!("echo '{range}' >/proc/sys/net/ipv4/ip_local_port_range");
        must(&boxes, count, &narrow);
        boxes.enter(outside);

        let launch = part.map_or_else(Launch::default, |part| Launch::mutant(part.name()));
        let mut cluster = Cluster::empty(&boxes.folder(1), addresses, Some(boxes), launch);
        for number in 1..=count {
            let (boxes, folder) = (cluster.boxes(), cluster.boxes().folder(number));
            let mut member = Member::in_box(boxes, number, boxes.host(number));
            data.iter().for_each(|setting| member.set(&format!("data.{setting}")));
            if with_hardware {
                must(boxes, number, REUSE_PORTS);
                // A quick shutdown, frequent snapshots, and an access log outside the faulty disk.
                member.set("shutdown.deadline = \"1s\"\nstore.snapshot_log_bytes = \"1MiB\"");
                member.set(&format!("access_log.to = {:?}", folder.join("access.log")));
                (cluster.hardware).push(Hardware::make(&folder.join("hardware"), member.data_dir()));
            }
            cluster.add(member);
        }
        cluster.kubeconfig = cluster.members[0].kubeconfig();
        cluster.wait_voting();
        cluster
    }

    /// A node's disk and clock fault injector.
    ///
    /// # Panics
    /// Unless [`Cluster::start_on_hardware`] started the cluster.
    pub fn hardware(&self, index: usize) -> &Hardware {
        &self.hardware[index]
    }

    /// The access log of a node that [`Cluster::start_on_hardware`] started.
    pub fn access_log(&self, index: usize) -> PathBuf {
        self.boxes().folder(box_of(index)).join("access.log")
    }

    /// Kills a node, and runs `guideway remove` for it on the node `through`.
    pub fn remove(&mut self, index: usize, through: usize) {
        self.kill(index);
        let number = wait::until("the number of the node", || {
            let number = self.node(index).field(&self.api(through), "/status/id")?;
            number.as_u64().ok_or_else(|| number.to_string())
        });
        self.in_box(through, &format!("guideway remove {number}"));
    }

    /// Runs `guideway recover`, which makes a node the only member of its cluster.
    pub fn recover(&self, index: usize) {
        self.in_box(index, "guideway recover --yes");
    }

    /// Makes a removed node a member again, with an empty disk, and starts it.
    pub fn join_again(&mut self, index: usize, through: usize) {
        self.hardware(index).wipe_disk();
        self.members[index].enrol(Some(&self.members[through]));
        self.start_again(index);
        self.wait_ready(index);
        self.wait_voting();
    }

    /// Cuts the power of these nodes at once. `kept` says how much unsynced data survives.
    pub fn cut_power(&mut self, indexes: &[usize], kept: Kept) {
        for index in indexes {
            process::signal(self.node(*index).pid, Signal::KILL);
        }
        for index in indexes {
            self.kill(*index);
            let unseen = self.hardware(*index).unseen();
            assert!(unseen.is_empty(), "the journal missed changes to {unseen:?}");
            self.hardware(*index).cut_power(kept);
        }
    }

    /// The nodes' namespaces; the first node is in box 1.
    ///
    /// # Panics
    /// For a cluster on loopback.
    pub fn boxes(&self) -> &Boxes {
        self.boxes.as_ref().expect("the nodes have namespaces")
    }

    /// Runs a shell script in a node's namespace.
    ///
    /// # Panics
    /// For a cluster on loopback, or if the script fails.
    pub fn in_box(&self, index: usize, lines: &str) {
        must(self.boxes(), box_of(index), lines);
    }

    /// Delays all of a node's packets in each direction. Only one node can be delayed at a time.
    pub fn move_away(&mut self, index: usize, delay_ms: u32) {
        if let Some(boxes) = &mut self.boxes {
            boxes.move_away(box_of(index), delay_ms);
        }
    }

    /// Removes the delay of [`Cluster::move_away`].
    pub fn move_back(&mut self) {
        if let Some(boxes) = &mut self.boxes {
            boxes.move_back();
        }
    }
}

fn must(boxes: &Boxes, number: u8, lines: &str) {
    if let Err(failure) = boxes.run(number, lines, &[]) {
        panic!("box {number}: {failure}");
    }
}
