//! The simulated segment: nodes with a core and a kernel each, and one other host. Frames take one step of time.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use guideway_plan::floating::{Assignment, MoveReason};
use guideway_plan::{Incarnation, NodeId};
use guideway_resources::resource::Announce;
use guideway_vip::core::{Heartbeat, LEASE, Mac, Membership, RENEWAL, Segment};

use super::{Control, Fault};

const STEP: Duration = Duration::from_millis(10);
const INTERVAL: Duration = Duration::from_millis(100);
/// The kernel's timer may be this late.
const SLACK: Duration = Duration::from_millis(250);
/// Frames that a socket holds for a frozen process; later ones are lost.
const BUFFER: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Process {
    Running,
    Frozen,
    Dead,
}

#[derive(Clone)]
enum Frame {
    Heartbeat(Heartbeat),
    Claim(IpAddr, Mac),
    Witness,
}

struct Node {
    core: Segment,
    fault: Option<Fault>,
    applied: u64,
    /// The addresses on its interface, with the time of their last renewal.
    kernel: BTreeMap<IpAddr, Duration>,
    inbox: Vec<Frame>,
}

pub(super) struct Network {
    nodes: Vec<Node>,
    now: Duration,
    starts: u64,
    control: Option<Control>,
    assignments: Vec<Assignment>,
}

pub(super) fn id(node: usize) -> NodeId {
    NodeId(node as u64 + 1)
}

fn mac(node: usize) -> Mac {
    [2, 0, 0, 0, 0, u8::try_from(node).unwrap_or(0)]
}

/// So many Layer 2 addresses without a recorded epoch, as when Raft has had no quorum.
pub(super) fn assignments(addresses: u8, nodes: usize) -> Vec<Assignment> {
    let assignment = |last: u8| Assignment {
        address: Ipv4Addr::new(192, 0, 2, last).into(),
        announce: Announce::Layer2,
        interface: None,
        order: (0..nodes)
            .map(|index| id((usize::from(last) + index) % nodes))
            .collect(),
        impaired: Vec::new(),
        owner: None,
        epoch: 0,
        move_to: None,
        placement: Vec::new(),
        hook: None,
    };
    (0..addresses).map(assignment).collect()
}

impl Network {
    pub(super) fn new(count: usize, assignments: Vec<Assignment>, control: Option<Control>) -> Network {
        let mut network = Network {
            nodes: Vec::new(),
            now: Duration::ZERO,
            starts: 0,
            control,
            assignments,
        };
        for node in 0..count {
            let core = network.start(node);
            network.nodes.push(Node {
                core,
                fault: None,
                applied: 0,
                kernel: BTreeMap::new(),
                inbox: Vec::new(),
            });
        }
        network
    }

    /// A new process.
    fn start(&mut self, node: usize) -> Segment {
        self.starts += 1;
        let mut core = Segment::new((id(node), Incarnation(self.starts)), mac(node), INTERVAL, self.now);
        core.set_addresses(self.assignments.iter().map(|assignment| (assignment.clone(), true)));
        core
    }

    /// Changes the replicated assignments. Nodes with a fault do not learn of it until the next call without one.
    pub(super) fn assign(&mut self, change: impl Fn(usize, &mut Assignment)) {
        for (index, assignment) in self.assignments.iter_mut().enumerate() {
            change(index, assignment);
        }
        for node in self.nodes.iter_mut().filter(|node| node.fault.is_none()) {
            (node.core).set_addresses(self.assignments.iter().map(|assignment| (assignment.clone(), true)));
        }
    }

    pub(super) fn core(&mut self, node: usize) -> &mut Segment {
        &mut self.nodes[node].core
    }

    pub(super) fn now(&self) -> Duration {
        self.now
    }

    pub(super) fn size(&self) -> usize {
        self.nodes.len()
    }

    pub(super) fn fault(&self, node: usize) -> Option<Fault> {
        self.nodes[node].fault
    }

    pub(super) fn process(&self, node: usize) -> Process {
        match self.fault(node) {
            Some(Fault::PowerCut | Fault::Kill) => Process::Dead,
            Some(Fault::Freeze) => Process::Frozen,
            _ => Process::Running,
        }
    }

    pub(super) fn set_fault(&mut self, node: usize, fault: Option<Fault>) {
        if self.process(node) == Process::Dead {
            self.nodes[node].core = self.start(node);
            self.nodes[node].inbox.clear();
        }
        if fault == Some(Fault::PowerCut) {
            self.nodes[node].kernel.clear();
        }
        self.nodes[node].fault = fault;
    }

    /// Each address with the nodes whose kernel has it.
    pub(super) fn holders(&self) -> Vec<(IpAddr, Vec<usize>)> {
        let holders = |address| {
            (0..self.size())
                .filter(|node| self.nodes[*node].kernel.contains_key(&address))
                .collect()
        };
        (self.assignments.iter())
            .map(|assignment| (assignment.address, holders(assignment.address)))
            .collect()
    }

    pub(super) fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now += STEP;
            for node in 0..self.size() {
                let (now, expires) = (self.now, self.control != Some(Control::NoLease));
                self.nodes[node]
                    .kernel
                    .retain(|_, renewed| !expires || now < *renewed + LEASE + SLACK);
                if self.process(node) == Process::Running {
                    self.step(node);
                }
            }
        }
    }

    fn step(&mut self, index: usize) {
        let (now, members) = (self.now, (0..self.size()).map(id));
        let node = &mut self.nodes[index];
        if node.fault != Some(Fault::Stall) {
            node.applied = now.as_secs();
        }
        node.core.set_membership(&Membership {
            members: members.clone().collect(),
            voters: members.collect(),
            applied: node.applied,
            caught_up: true,
            leaving: (node.fault == Some(Fault::Drain)).then_some(MoveReason::Drained),
        });
        for frame in node.inbox.drain(..) {
            match frame {
                Frame::Heartbeat(heartbeat) => node.core.receive(&heartbeat, now),
                Frame::Claim(address, mac) => node.core.heard(address, mac, now),
                Frame::Witness => node.core.witnessed(now),
            }
        }
        node.core.set_installed(|address| node.kernel.contains_key(&address));
        let actions = node.core.step(now);
        let leases: Vec<IpAddr> = node.core.leases().collect();
        node.kernel.retain(|address, _| leases.contains(address));
        for address in leases.into_iter().filter(|_| node.core.renewable_until() > Some(now)) {
            let renewed = node.kernel.entry(address).or_insert(now);
            if now >= *renewed + RENEWAL {
                *renewed = now;
            }
        }
        for other in (0..self.size()).filter(|other| *other != index) {
            let frames = actions
                .announcements
                .iter()
                .map(|address| Frame::Claim(*address, mac(index)));
            frames
                .chain(actions.heartbeat.clone().map(Frame::Heartbeat))
                .for_each(|frame| self.send(index, other, frame));
            for address in &actions.probes {
                if self.passes(index, other) && self.nodes[other].kernel.contains_key(address) {
                    self.send(other, index, Frame::Claim(*address, mac(other)));
                }
            }
        }
        if actions.probe_witness && self.passes(index, index) && self.control != Some(Control::NoWitness) {
            self.nodes[index].inbox.push(Frame::Witness);
        }
    }

    fn passes(&self, from: usize, to: usize) -> bool {
        !matches!(self.fault(from), Some(Fault::Cut | Fault::Mute))
            && !matches!(self.fault(to), Some(Fault::Cut | Fault::Deaf))
    }

    fn send(&mut self, from: usize, to: usize, frame: Frame) {
        let is_filtered = self.fault(from) == Some(Fault::FirewallOut)
            || self.fault(to) == Some(Fault::FirewallIn)
            || (self.fault(from) == Some(Fault::OnePath) && to == (from + 1) % self.size());
        let is_blocked = is_filtered && matches!(frame, Frame::Heartbeat(_));
        if self.passes(from, to) && !is_blocked && self.nodes[to].inbox.len() < BUFFER {
            self.nodes[to].inbox.push(frame);
        }
    }
}
