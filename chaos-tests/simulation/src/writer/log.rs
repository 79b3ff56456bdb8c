//! Raft, reduced to what the nodes may assume: one log, a leader that needs a quorum, and reads that see every earlier commit. Anything
//! may be late.

use std::sync::Arc;
use std::time::Duration;

use guideway_health::core::random::Random;
use guideway_plan::NodeId;
use guideway_plan::node::NodeInfo;
use guideway_resources::meta::{Uid, UnixMillis};
use guideway_state::state::Applied;
use guideway_state::{Command, Proposal, State};

use crate::action::NODES;
use crate::manifests;

pub(super) const TICK_MS: u64 = 20;
const ELECTION_MS: u64 = 860;
const LIVENESS_MS: u64 = 1_000;

/// The fault of a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Disk {
    /// The node hears the leader and proposes, but appends nothing.
    #[default]
    Full,
    /// Raft has stopped on the node, which still answers its peers.
    Failed,
}

/// The faults of a member, each with the time at which it ends.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Host {
    pub(super) paused_until: u64,
    pub(super) disk: (Disk, u64),
    /// It reaches no server.
    pub(super) isolated_until: u64,
    /// Its connections to each other member fail.
    blocked_until: [u64; NODES],
    /// No frame passes between it and each other node on the data network.
    pub(super) apart_until: [u64; NODES],
    /// When the leader last reached it.
    pinged: u64,
}

/// The log, and the network that leads to it.
pub(super) struct Log {
    pub(super) applied: Applied,
    /// The true time.
    pub(super) millis: u64,
    /// How far the wall clocks are ahead.
    pub(super) clock_step_ms: u64,
    /// The longest delay of a message.
    pub(super) delay_ms: u64,
    pub(super) hosts: [Host; NODES],
    pub(super) leader: Option<usize>,
    level: u32,
    has_witness: bool,
    /// When a leader last had a quorum.
    led: u64,
    random: Random,
    /// Proposals under way, with their times of arrival.
    proposals: Vec<(u64, Command)>,
}

impl Log {
    pub(super) fn new(seed: u64, level: u32, has_witness: bool) -> Log {
        let mut log = Log {
            applied: Applied::default(),
            millis: 0,
            clock_step_ms: 0,
            delay_ms: TICK_MS,
            hosts: Default::default(),
            leader: Some(0),
            level,
            has_witness,
            led: 0,
            random: Random::new(seed),
            proposals: Vec::new(),
        };
        log.commit(Command::InitCluster {
            cluster: Uid("simulated".to_owned()),
            hash_seed: *b"a simulated seed",
            uids: [Uid("namespace".to_owned()), Uid("class".to_owned())],
            node: log.facts(0),
        });
        (1..NODES).for_each(|number| {
            log.commit(Command::JoinNode {
                node: log.facts(number),
            })
        });
        log
    }

    pub(super) fn facts(&self, number: usize) -> NodeInfo {
        NodeInfo {
            level: self.level,
            witness: number >= self.serving(),
            ..manifests::facts(number)
        }
    }

    /// The number of members that are not witnesses. They come first.
    pub(super) fn serving(&self) -> usize {
        NODES - usize::from(self.has_witness)
    }

    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.random.part_of(Duration::from_secs(bound)).as_secs()
    }

    pub(super) fn index_below(&mut self, bound: usize) -> usize {
        usize::try_from(self.below(bound as u64)).unwrap_or_default()
    }

    /// When a message that is sent now arrives.
    pub(super) fn arrival(&mut self) -> u64 {
        self.millis + self.below(self.delay_ms)
    }

    pub(super) fn block(&mut self, from: usize, to: usize, until: u64) {
        self.hosts[from].blocked_until[to] = until;
    }

    /// Blocks a member's connections to and from all others.
    pub(super) fn cut_off(&mut self, number: usize, until: u64) {
        for other in (0..NODES).filter(|other| *other != number) {
            self.block(number, other, until);
            self.block(other, number, until);
        }
    }

    pub(super) fn is_running(&self, number: usize) -> bool {
        self.millis >= self.hosts[number].paused_until
    }

    /// Whether one member's requests to another get responses.
    pub(super) fn reaches(&self, from: usize, to: usize) -> bool {
        self.is_running(from) && self.is_running(to) && self.millis >= self.hosts[from].blocked_until[to]
    }

    pub(super) fn disk_fault(&self, number: usize) -> Option<Disk> {
        let (fault, until) = self.hosts[number].disk;
        (self.millis < until).then_some(fault)
    }

    pub(super) fn hears_leader(&self, number: usize) -> bool {
        self.disk_fault(number) != Some(Disk::Failed) && self.leader.is_some_and(|leader| self.reaches(leader, number))
    }

    pub(super) fn reaches_leader(&self, number: usize) -> bool {
        self.disk_fault(number) != Some(Disk::Failed) && self.leader.is_some_and(|leader| self.reaches(number, leader))
    }

    /// `sender` is `None` for a client of the API.
    pub(super) fn propose(&mut self, sender: Option<usize>, command: Command) {
        if sender.is_none_or(|sender| self.reaches_leader(sender)) {
            let arrival = self.arrival();
            self.proposals.push((arrival, command));
        }
    }

    pub(super) fn commit(&mut self, command: Command) {
        let time = self.time();
        let _outcome = Arc::<State>::make_mut(&mut self.applied.state).apply(Proposal { time, command });
        self.applied.index += 1;
    }

    pub(super) fn tick(&mut self) {
        self.millis += TICK_MS;
        let now = self.millis;
        self.elect();
        let Some(leader) = self.leader else { return };
        for (_, command) in Vec::from_iter(self.proposals.extract_if(.., |(arrival, _)| *arrival <= now)) {
            self.commit(command);
        }
        for number in 0..NODES {
            if self.reaches(leader, number) {
                self.hosts[number].pinged = now;
            }
            let node = NodeId(number as u64 + 1);
            let live = self.applied.state.node(node).filter(|record| record.live);
            if let Some(incarnation) = live.and_then(|record| record.incarnation)
                && now >= self.hosts[number].pinged + LIVENESS_MS
            {
                self.commit(Command::NodeDown { node, incarnation });
            }
        }
        if now.is_multiple_of(500) {
            self.commit(Command::Expire { before: self.time() });
        }
    }

    fn elect(&mut self) {
        let stores = |number: &usize| self.disk_fault(*number).is_none();
        let has_quorum = |leader: &usize| {
            stores(leader)
                && 2 * (0..NODES)
                    .filter(stores)
                    .filter(|other| self.reaches(*leader, *other))
                    .count()
                    > NODES
        };
        // A witness passes the leadership on if it can.
        let best = (0..NODES).find(has_quorum);
        let kept =
            (self.leader.filter(has_quorum)).map(|leader| best.filter(|_| leader >= self.serving()).unwrap_or(leader));
        let leader = kept.or(best.filter(|_| self.millis >= self.led + ELECTION_MS));
        if leader != self.leader {
            self.hosts.iter_mut().for_each(|host| host.pinged = self.millis);
        }
        self.leader = leader;
        if leader.is_some() {
            self.led = self.millis;
        }
    }

    fn time(&self) -> UnixMillis {
        UnixMillis(1_000_000_000 + self.millis + self.clock_step_ms)
    }
}
