//! The steps that a seed generates.

use std::time::Duration;

use crate::lab::NODES;
use crate::lab::site::ENDPOINTS;
use crate::lab::witness::WITNESS;
use crate::random::Random;

/// An operator's change. None may cost a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Upgrades a node in place.
    Upgrade(u8),
    /// Drains a node for the rest of the step.
    DrainNode(u8),
    /// The same, followed by an in-place upgrade.
    DrainAndUpgrade(u8),
    /// Drains an endpoint for the rest of the step.
    DrainEndpoint(u8),
    /// Gives the endpoints these weights; one of 0 leaves the Backends.
    Weights([u32; 3]),
    /// Adds addresses to the listeners' IPAddressPool for the rest of the step.
    GrowAddressPool,
    /// Moves the listeners' Layer 2 addresses to a node.
    Move(u8),
}

/// One of a node's two cables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cable {
    /// Toward the clients.
    Front,
    /// Toward the peers, and with two NICs toward the endpoints.
    Back,
}

/// Something that a node installs on its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Installed {
    /// The `clsact` qdiscs, with their filters.
    Qdiscs,
    /// The TCX programs.
    TcxPrograms,
    /// The routing rules for second chances.
    Rules,
    /// Their routes.
    Routes,
    /// The floating addresses.
    Addresses,
}

/// A fault of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Both links go down, and the process and its programs vanish.
    PowerCut,
    /// SIGKILL.
    Kill,
    /// SIGSTOP.
    Freeze,
    /// SIGTERM.
    Stop,
    /// A link loses its carrier.
    Pull(Cable),
    /// The switch drops a link's frames, and the carrier stays.
    Cut(Cable),
    /// The switch drops the node's peer transport.
    PeerPort,
    /// Another program removes something.
    Remove(Installed),
    /// The profile's software restarts or reloads, and a container starts.
    Reconfigure,
    /// The negative control: the clients' own firewall drops their packets, which no node can know.
    Blackhole,
}

impl Fault {
    /// Its name in the report.
    pub fn name(self) -> &'static str {
        match self {
            Fault::PowerCut => "power-cut",
            Fault::Kill => "kill",
            Fault::Freeze => "freeze",
            Fault::Stop => "stop",
            Fault::Pull(Cable::Front) => "pull-front",
            Fault::Pull(Cable::Back) => "pull-back",
            Fault::Cut(Cable::Front) => "cut-front",
            Fault::Cut(Cable::Back) => "cut-back",
            Fault::PeerPort => "peer-port",
            Fault::Remove(_) => "remove",
            Fault::Reconfigure => "reconfigure",
            Fault::Blackhole => "blackhole",
        }
    }

    /// Whether the connections that the node proxies may end.
    pub(super) fn ends_proxied_connections(self) -> bool {
        !matches!(self, Fault::Remove(_) | Fault::Reconfigure | Fault::Blackhole)
    }
}

/// A change, a fault, or both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The change.
    pub change: Option<Change>,
    /// The fault.
    pub fault: Option<Fault>,
    /// The node that has the fault.
    pub victim: u8,
    /// Whether the change is made during the fault, and not just before it.
    pub is_fault_first: bool,
    /// The least time that the fault lasts.
    pub duration: Duration,
}

impl Step {
    /// This step for two nodes and a witness, which has no address, program or front cable, and leaves one node to serve.
    pub(super) fn for_a_pair(mut self) -> Step {
        let needs_traffic = |fault| {
            matches!(
                fault,
                Fault::Remove(_) | Fault::Reconfigure | Fault::Pull(Cable::Front) | Fault::Cut(Cable::Front)
            )
        };
        if self.victim == WITNESS && self.fault.is_some_and(needs_traffic) {
            self.victim = 1;
        }
        let drained = |node| {
            if node == WITNESS || self.victim == WITNESS {
                node
            } else {
                self.victim
            }
        };
        self.change = self.change.map(|change| match change {
            Change::Move(WITNESS) => Change::Move(1),
            Change::DrainNode(node) => Change::DrainNode(drained(node)),
            Change::DrainAndUpgrade(node) => Change::DrainAndUpgrade(drained(node)),
            other => other,
        });
        self
    }
}

/// An endless sequence of steps.
#[derive(Clone, Debug)]
pub struct Schedule(Random);

impl Schedule {
    /// The schedule of a seed.
    pub fn new(seed: u64) -> Schedule {
        Schedule(Random::new(!seed))
    }

    fn change(&mut self) -> Change {
        let random = &mut self.0;
        let (node, endpoint) = (random.of(&NODES), random.of(&ENDPOINTS));
        let mut weights = ENDPOINTS.map(|_| random.of(&[1, 2, 3]));
        // Two endpoints always stay, so that one can be drained.
        weights
            .iter_mut()
            .skip(random.below(4))
            .take(1)
            .for_each(|weight| *weight = 0);
        random.of(&[
            Change::Upgrade(node),
            Change::DrainNode(node),
            Change::DrainAndUpgrade(node),
            Change::DrainEndpoint(endpoint),
            Change::Weights(weights),
            Change::Weights(weights),
            Change::GrowAddressPool,
            Change::Move(node),
        ])
    }

    fn fault(&mut self) -> Fault {
        let installed = self.0.of(&[
            Installed::Qdiscs,
            Installed::TcxPrograms,
            Installed::Rules,
            Installed::Routes,
            Installed::Addresses,
        ]);
        self.0.of(&[
            Fault::PowerCut,
            Fault::Kill,
            Fault::Freeze,
            Fault::Stop,
            Fault::Pull(Cable::Front),
            Fault::Pull(Cable::Back),
            Fault::Cut(Cable::Front),
            Fault::Cut(Cable::Back),
            Fault::PeerPort,
            Fault::Remove(installed),
            Fault::Remove(installed),
            Fault::Reconfigure,
        ])
    }
}

impl Iterator for Schedule {
    type Item = Step;

    fn next(&mut self) -> Option<Step> {
        let (change, fault, victim) = (self.change(), self.fault(), self.0.of(&NODES));
        let (has_change, has_fault) = self.0.of(&[(true, true), (true, true), (true, false), (false, true)]);
        let needs_victim = match change {
            Change::Upgrade(node) | Change::DrainAndUpgrade(node) => node == victim,
            Change::Move(_) => true,
            Change::DrainNode(_) | Change::DrainEndpoint(_) | Change::Weights(_) | Change::GrowAddressPool => false,
        };
        let seconds = match fault {
            // The owner hands over after 15 s without Raft.
            Fault::PeerPort if has_fault => self.0.of(&[4, 18]),
            _ => self.0.of(&[1, 3, 6]),
        };
        Some(Step {
            change: has_change.then_some(change),
            fault: has_fault.then_some(fault),
            victim,
            is_fault_first: self.0.below(2) == 0 && !needs_victim,
            duration: Duration::from_secs(seconds),
        })
    }
}
