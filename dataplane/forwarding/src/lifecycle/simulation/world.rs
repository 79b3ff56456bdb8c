//! The network between the hosts and the nodes, and the schedule of disruptions.

use std::collections::BTreeSet;

use super::connection::{Connection, Kind, Segment};
use super::node::{LISTENER, Node, Response};
use super::oracle::{self, Failure, Violation};
use super::{FAULTS, Random, program};
use crate::abi::{FROM_CLIENT, FROM_ENDPOINT, Flow, Mapping, TCP, flag, mode};
use crate::lifecycle::{Command, Event, Life, Peers, Reset};
use crate::lifetime::SECOND;
use crate::session::Reason;

const STEP: i64 = SECOND / 100;
/// The steps between two sweeps, two pulls, and two transmissions of a segment.
const ROUND: u32 = 20;
const NODES: [u32; 3] = [1, 2, 3];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Network {
    /// One node holds each address.
    Layer2,
    /// Every serving node holds every address, and a hash chooses one for each direction of a connection.
    Ecmp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disruption {
    /// With ECMP, the router rehashes.
    Move,
    Restart,
    Upgrade,
    /// A move, right after which a user closes sessions on every node.
    Kill,
    PowerCut,
    /// The process is back before its peers miss it.
    Crash,
    /// Its program goes on forwarding.
    Pause,
    /// No stream passes between one node and the others.
    Partition,
}

/// A broken part, as a negative control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Control {
    NoReceipts,
    NoProbes,
}

#[derive(Debug)]
pub(super) struct Setup {
    pub(super) seed: u64,
    pub(super) network: Network,
    pub(super) mode: u8,
    pub(super) disruptions: Vec<Disruption>,
    pub(super) control: Option<Control>,
}

#[derive(Default)]
struct Machine {
    /// `None` while it is off.
    node: Option<Node>,
    is_serving: bool,
    is_paused: bool,
    is_cut_off: bool,
    /// The steps of a round at which it sweeps and pulls.
    phases: [u32; 2],
    /// The responses on their way to it, with their senders and the times of their arrival.
    responses: Vec<(i64, u32, Response)>,
}

struct World<'a> {
    setup: &'a Setup,
    random: Random,
    now: i64,
    steps: u32,
    machines: [Machine; 3],
    /// The node that a Layer 2 listener prefers, and the seed of ECMP.
    owner: u32,
    hash_seed: u64,
    is_busy: bool,
    connections: Vec<Connection>,
    /// The source address of each connection, once a node has chosen it.
    sources: Vec<u8>,
    /// The connections that have segments to send.
    active: Vec<usize>,
    failure: Option<Failure>,
}

pub(super) fn run(setup: &Setup) -> Result<(), Failure> {
    let mut world = World {
        setup,
        random: Random(setup.seed),
        now: 100 * SECOND,
        steps: 0,
        machines: Default::default(),
        owner: 1,
        hash_seed: 0,
        is_busy: false,
        connections: Vec::new(),
        sources: Vec::new(),
        active: Vec::new(),
        failure: None,
    };
    NODES.into_iter().for_each(|number| world.start(number));
    world.pass(SECOND);
    NODES.into_iter().for_each(|number| world.set_serving(number, true));
    for disruption in &setup.disruptions {
        world.is_busy = true;
        let pause = world.random.milliseconds(1500, 2000);
        world.pass(pause);
        world.disrupt(*disruption);
        world.pass(SECOND);
        world.is_busy = false;
        world.pass(3 * SECOND);
    }
    // The longest connections end, and the last probes follow a client's TIME-WAIT.
    world.pass(150 * SECOND);
    world.failure.map_or(Ok(()), Err)?;
    let nodes = world.machines.iter().filter_map(|machine| machine.node.as_ref());
    let is_exact = setup.disruptions.iter().all(|disruption| !FAULTS.contains(disruption));
    oracle::check(&world.connections, &Vec::from_iter(nodes), setup.mode, is_exact)
}

impl World<'_> {
    fn machine(&mut self, number: u32) -> &mut Machine {
        &mut self.machines[number as usize - 1]
    }

    fn node(&mut self, number: u32) -> &mut Node {
        self.machine(number).node.as_mut().expect("it runs")
    }

    fn start(&mut self, number: u32) {
        let mut node = Node::new(number, self.random.next(), self.now);
        node.view.ignores_receipts = self.setup.control == Some(Control::NoReceipts);
        let phases = [0; 2].map(|_| self.random.below(ROUND));
        let machine = self.machine(number);
        (machine.node, machine.phases) = (Some(node), phases);
    }

    fn serving(&self) -> Vec<u32> {
        Vec::from_iter(
            NODES
                .into_iter()
                .filter(|number| self.machines[*number as usize - 1].is_serving),
        )
    }

    fn holders(&self, address: u8) -> Vec<u32> {
        let (serving, preferred) = (
            self.serving(),
            if address == LISTENER {
                self.owner
            } else {
                address.into()
            },
        );
        match self.setup.network {
            Network::Ecmp => serving,
            Network::Layer2 if serving.contains(&preferred) => vec![preferred],
            Network::Layer2 => Vec::from_iter(serving.first().copied()),
        }
    }

    fn set_serving(&mut self, number: u32, is_serving: bool) {
        self.machine(number).is_serving = is_serving;
        self.owner = self.holders(LISTENER).first().copied().unwrap_or(self.owner);
        self.announce();
    }

    /// Tells the running nodes which addresses they hold.
    fn announce(&mut self) {
        for number in NODES {
            let (held, now) = (
                BTreeSet::from_iter((0..=3).filter(|address| self.holders(*address).contains(&number))),
                self.now,
            );
            let machine = self.machine(number);
            if let Some(node) = machine.node.as_mut().filter(|_| !machine.is_paused) {
                node.hold(held, now);
            }
        }
    }

    fn disrupt(&mut self, disruption: Disruption) {
        let other = self.random.pick(&NODES);
        let victim = self.random.pick(&[self.owner, self.owner, other]);
        match disruption {
            Disruption::Move | Disruption::Kill => {
                (self.owner, self.hash_seed) = ((self.owner + self.random.below(2)) % 3 + 1, self.random.next());
                self.announce();
                (0..8)
                    .filter(|_| disruption == Disruption::Kill)
                    .for_each(|_| self.kill_some());
            }
            Disruption::Restart => self.restart(victim),
            Disruption::Upgrade => {
                let (session, now) = (self.random.next(), self.now);
                let next = self.node(victim).upgraded(session, now);
                let machine = self.machine(victim);
                (machine.node, machine.responses) = (Some(next), Vec::new());
            }
            Disruption::PowerCut | Disruption::Crash => {
                self.lose_table(victim);
                self.pass(SECOND * 4 / 10);
                self.set_serving(victim, false);
                self.pass(if disruption == Disruption::Crash { 0 } else { 4 * SECOND });
                self.rejoin(victim);
            }
            Disruption::Pause => {
                self.machine(victim).is_paused = true;
                self.pass(SECOND * 4 / 10);
                self.set_serving(victim, false);
                let pause = self.random.milliseconds(500, 6000);
                self.pass(pause);
                let now = self.now;
                self.node(victim).resume(now);
                self.machine(victim).is_paused = false;
                self.announce();
                self.pass(SECOND);
                self.set_serving(victim, true);
            }
            Disruption::Partition => {
                self.machine(victim).is_cut_off = true;
                let pause = self.random.milliseconds(2000, 8000);
                self.pass(pause);
                self.machine(victim).is_cut_off = false;
            }
        }
    }

    /// As a Drain does, each node closes the sessions that it lists.
    fn kill_some(&mut self) {
        let (chosen, now) = (self.random.below(20), self.now);
        for number in NODES {
            let table = &self.node(number).table;
            let listed = table
                .iter()
                .filter(|(id, (_, life))| *id % 20 == u64::from(chosen) && life.is_listed());
            for id in Vec::from_iter(listed.map(|(id, _)| *id)) {
                let node = self.node(number);
                node.visit(id, now);
                if node
                    .table
                    .get(&id)
                    .is_some_and(|(flow, life)| life.is_listed() && crate::lifetime::ending(flow).is_none())
                {
                    node.step(id, Event::Close(Reason::Killed), now);
                    self.connections[index(id)].is_killed = true;
                }
            }
            self.follow(number);
        }
        self.pass(SECOND / 10);
    }

    fn restart(&mut self, number: u32) {
        self.set_serving(number, false);
        let node = self.node(number);
        (node.view.receipts.is_retiring, node.needs_full_sweep) = (true, true);
        let now = self.now;
        self.node(number).sweep(|_| true, now);
        self.follow(number);
        while self.node(number).view.confirmed() <= now {
            self.pass(STEP);
        }
        self.lose_table(number);
        let pause = self.random.milliseconds(300, 4000);
        self.pass(pause);
        self.rejoin(number);
    }

    fn lose_table(&mut self, number: u32) {
        let machine = self.machine(number);
        machine.responses.clear();
        let node = machine.node.take().expect("it runs");
        for (id, (flow, _)) in &node.table {
            let is_known = (self.machines.iter().filter_map(|machine| machine.node.as_ref()))
                .any(|node| node.table.contains_key(id));
            if !is_known && flow.is_open() {
                let connection = &mut self.connections[index(*id)];
                connection.is_lost = true;
                connection.abort();
            }
        }
    }

    /// A node serves only once it has its peers' flows.
    fn rejoin(&mut self, number: u32) {
        self.start(number);
        self.pass(SECOND / 2);
        self.set_serving(number, true);
    }

    fn pass(&mut self, time: i64) {
        let end = self.now + time;
        while self.now < end {
            (self.now, self.steps) = (self.now + STEP, self.steps + 1);
            if self.is_busy && self.random.below(2) == 0 {
                self.connect();
            }
            let active = std::mem::take(&mut self.active);
            active.iter().for_each(|id| self.send_due(*id));
            self.active = Vec::from_iter(active.into_iter().filter(|id| !self.connections[*id].has_ended()));
            NODES.into_iter().for_each(|number| self.run_node(number));
        }
    }

    fn connect(&mut self) {
        let connection = Connection::new(&mut self.random, self.now);
        if self.setup.mode == mode::NAT || connection.is_visible_without_replies() {
            self.active.push(self.connections.len());
            self.connections.push(connection);
            self.sources.push(0);
        }
    }

    fn send_due(&mut self, id: usize) {
        while let Some(segment) = self.connections[id]
            .next_segment()
            .filter(|_| self.connections[id].due <= self.now)
        {
            let has_passed = self.send(id, segment);
            let connection = &mut self.connections[id];
            match has_passed {
                _ if connection.has_ended() => {}
                true => connection.advance(self.now),
                // Nobody repeats the last acknowledgement of a flow that the nodes have forgotten.
                false if connection.is_closing() => connection.advance(self.now),
                false => connection.due = self.now + STEP * i64::from(ROUND),
            }
        }
    }

    /// Returns whether the segment arrives.
    fn send(&mut self, id: usize, segment: Segment) -> bool {
        if segment.direction == FROM_ENDPOINT && self.setup.mode == mode::DIRECT_RETURN {
            return true;
        }
        let holders = self.holders([LISTENER, self.sources[id]][segment.direction]);
        let number = Random(self.hash_seed ^ (2 * id + segment.direction) as u64).pick(&holders);
        let (key, now) = (id as u64, self.now);
        if self.machine(number).node.is_none() {
            return false;
        }
        if segment.kind == Kind::Syn && segment.direction == FROM_CLIENT {
            self.open(number, id, &segment);
        }
        let (is_paused, is_killed) = (self.machine(number).is_paused, self.connections[id].is_killed);
        let node = self.node(number);
        let flow = node.find(key);
        // The kernel resets a segment without a flow.
        if flow.as_ref().map_or(is_killed, |flow| flow.has(flag::ABORTED)) {
            self.connections[id].abort();
            return false;
        }
        let Some(flow) = flow else { return false };
        if program::track(flow, &segment, now) && !is_paused {
            let (direction, sequence, has_ack) = (segment.direction, segment.sequence, segment.kind == Kind::Abort);
            node.step(
                key,
                Event::Reset(Reset {
                    direction,
                    sequence,
                    has_ack,
                }),
                now,
            );
        }
        self.connections[id]
            .history
            .push(format!("{} node {number}: {segment:?}", now / STEP));
        true
    }

    /// Creates a flow, and sends the records. Some are lost.
    fn open(&mut self, number: u32, id: usize, syn: &Segment) {
        let mut mapping = Mapping {
            id: id as u64,
            initial: syn.sequence.wrapping_add(1),
            mode: self.setup.mode,
            ..Mapping::default()
        };
        self.sources[id] = number.try_into().expect("a small number");
        (mapping.client.protocol, mapping.reply.destination[15]) = (TCP, self.sources[id]);
        let flow = program::install(mapping, number, flag::HALF_OPEN | flag::KNOWN[FROM_CLIENT], self.now);
        for receiver in NODES {
            let is_lost = receiver != number && self.random.below(10) == 0;
            if let Some(node) = self.machine(receiver).node.as_mut().filter(|_| !is_lost) {
                node.table.insert(mapping.id, (flow, Life::default()));
            }
        }
    }

    fn is_running(&self, number: u32) -> bool {
        let machine = &self.machines[number as usize - 1];
        machine.node.is_some() && !machine.is_paused
    }

    fn run_node(&mut self, number: u32) {
        if !self.is_running(number) {
            return;
        }
        let (now, step, [sweeps_at, pulls_at]) = (self.now, self.steps % ROUND, self.machine(number).phases);
        let arrived = Vec::from_iter(self.machine(number).responses.extract_if(.., |(time, ..)| *time <= now));
        for (_, peer, response) in arrived {
            self.node(number).receive(peer, response, now);
        }
        if step == sweeps_at {
            let live = NODES.map(|peer| self.is_running(peer));
            self.node(number).sweep(|peer| live[peer as usize - 1], now);
        }
        self.follow(number);
        for peer in NODES.into_iter().filter(|peer| step == pulls_at && *peer != number) {
            if self.is_running(peer) && !self.machine(peer).is_cut_off && !self.machine(number).is_cut_off {
                let cursor = self.node(number).view.peers.get(&peer).and_then(|peer| peer.cursor);
                let (response, delay) = (self.node(peer).answer(cursor, now), self.random.milliseconds(0, 60));
                self.machine(number).responses.push((now + delay, peer, response));
            }
        }
    }

    /// Carries out the commands of a node that reach beyond it.
    fn follow(&mut self, number: u32) {
        for (flow, command) in std::mem::take(&mut self.node(number).commands) {
            let connection = &mut self.connections[index(flow.mapping.id)];
            let Flow {
                carrier,
                term,
                flags,
                bytes,
                ..
            } = flow;
            let entry = format!(
                "{} node {number}: {command:?}, carrier {carrier}, {:?}, flags {flags:x}, {bytes:?}",
                self.now / STEP,
                term.unpack()
            );
            connection.history.push(entry);
            match command {
                Command::Log(end) => {
                    if !oracle::may_end(connection, self.setup.mode) {
                        self.failure
                            .get_or_insert_with(|| oracle::failure(Violation::EndedAlive, connection));
                    }
                    connection.lines.extend(Some(end).filter(|end| end.was_listed));
                }
                Command::ResetBothSides => connection.abort(),
                Command::Probe if self.setup.control != Some(Control::NoProbes) => self.answer_probe(&flow),
                _ => {}
            }
        }
    }

    fn answer_probe(&mut self, flow: &Flow) {
        let id = index(flow.mapping.id);
        let connection = &self.connections[id];
        let [ack, endpoint_reset] = [
            connection.segment(FROM_CLIENT, Kind::Data(0)),
            connection.segment(FROM_ENDPOINT, Kind::NoSocket),
        ];
        if !connection.has_ended() {
            self.send(id, ack);
        } else if !connection.has_time_wait {
            let sequence = flow.sequence[FROM_CLIENT];
            self.send(
                id,
                Segment {
                    kind: Kind::NoSocket,
                    sequence,
                    ..ack
                },
            );
        } else if self.send(id, ack) && self.send(id, endpoint_reset) {
            self.connections[id].has_time_wait = false;
        }
    }
}

fn index(id: u64) -> usize {
    id.try_into().expect("an index")
}
