//! Single writers: the real state machine, and each node's real leases, health checks, eligibility and address election, on clocks that
//! drift. The cluster has three nodes, or two and a witness.
//!
//! [`run`] overlaps faults, edits and switchovers, and asks every data path at every tick where it would pass a client's data.
//! [`failover::run`] takes them one after the other, and also requires that clients reach the writer within five seconds.

mod address;
mod config;
pub mod failover;
mod health;
mod log;
mod node;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Instant;

use guideway_resources::level;
use guideway_state::Command;
use guideway_state::command::SwitchoverStep;

use self::address::Clients;
use self::config::Config;
use self::health::Server;
use self::log::{Disk, Log, TICK_MS};
use self::node::Node;
use crate::action::NODES;
use crate::oracle::Violation;

const SERVERS: usize = 3;
const FAULTS: usize = 40;

/// Longer than the longest fault, a switchover's timeout and a lease.
const RECOVERY_MS: u64 = 20_000;

/// The assumptions of a run. A negative control differs from [`Settings::PRODUCT`] in one.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// How far a clock's rate is from the true one, in thousandths.
    pub drift: u64,
    /// The cluster level. Level 9 lacks the rules for shared servers, and so serves as a negative control.
    pub level: u32,
    /// The mechanism that the nodes lack, if any.
    pub without: Option<Mechanism>,
}

/// A part of a node. Version 0.4.0 has only the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// The data paths check a lease's deadline.
    Deadline,
    /// A session needs a lease even after its route is gone.
    LifelongFence,
    /// Failed renewals count against a node's addresses.
    LeaseFault,
    /// Members relay queries for a node that is silent.
    Relay,
}

impl Settings {
    /// The product, on clocks whose rates differ by just under a tenth.
    pub const PRODUCT: Settings = Settings {
        drift: 45,
        level: level::CURRENT,
        without: None,
    };
}

struct Run {
    log: Log,
    nodes: Vec<Node>,
    config: Config,
    clients: Clients,
    servers: [Server; SERVERS],
    /// The endpoint that last received data, and how often that has changed.
    last: Option<SocketAddr>,
    changes: u64,
}

/// Runs random faults and edits, and then lets the cluster recover. Returns how often the data went on to another endpoint.
///
/// # Errors
/// If two endpoints may receive data at once, or if a node has no writer in the end.
pub fn run(seed: u64, settings: Settings) -> Result<u64, Violation> {
    let mut run = Run::new(seed, settings);
    for _ in 0..FAULTS {
        run.inject_fault();
        let pause = run.log.below(2_500);
        run.wait(pause)?;
    }
    run.log.delay_ms = TICK_MS;
    run.servers = [Server::Primary; SERVERS];
    let restore = run.config.restore();
    run.log.commit(restore);
    run.wait(RECOVERY_MS)?;
    let state = &run.log.applied.state;
    let members = (run.nodes.iter()).filter(|node| state.serving_nodes().any(|(id, _)| id == node.id));
    let reached = Vec::from_iter(members.map(|node| node.reachable(run.log.millis).len()));
    if reached.contains(&0) {
        return Err(run.violation("recovery", format!("the nodes reach {reached:?} endpoints")));
    }
    Ok(run.changes)
}

impl Run {
    /// The seed's lowest bits choose a witness, and BGP instead of Layer 2.
    fn new(seed: u64, settings: Settings) -> Run {
        let (has_witness, is_bgp) = (seed & 1 != 0, seed & 2 != 0);
        let mut log = Log::new(seed, settings.level, has_witness);
        let (mut config, origin) = (Config::default(), Instant::now());
        log.commit(config.restore());
        let nodes = Vec::from_iter((0..NODES).map(|number| {
            let rate = 1_000 - settings.drift + 2 * settings.drift * log.below(2);
            Node::new(number, (origin, rate), is_bgp, settings, &mut log)
        }));
        Run {
            log,
            nodes,
            config,
            clients: Clients::default(),
            servers: [Server::Primary, Server::Replica, Server::Replica],
            last: None,
            changes: 0,
        }
    }

    fn inject_fault(&mut self) {
        let (number, until) = (self.log.index_below(NODES), self.log.millis + self.log.below(8_000));
        let other = (number + 1 + self.log.index_below(NODES - 1)) % NODES;
        match self.log.below(28) {
            0..=2 => self.log.cut_off(number, until),
            3 => self.log.block(number, other, until),
            4 | 5 => self.log.hosts[number].paused_until = until,
            6 => self.log.hosts[number].disk = (Disk::Full, until),
            7 => self.log.hosts[number].disk = (Disk::Failed, until),
            8 => self.log.hosts[number].isolated_until = until,
            9 => self.nodes[number].restart(&mut self.log),
            // The leader may be wrong about a node.
            10 => self.log.commit(self.nodes[number].down()),
            11 if self.log.applied.state.nodes().count() == NODES && self.log.below(4) == 0 => {
                let node = self.nodes[number].id;
                self.log.commit(Command::RemoveNode { node });
            }
            11 => self.log.delay_ms = [TICK_MS, 300, 5_000][self.log.index_below(3)],
            12 => self.log.clock_step_ms += self.log.below(60_000),
            13 => self.nodes[number].delegate(self.log.millis),
            14..=16 => self.switch_over(),
            17..=22 => {
                for command in self.config.random_edit(&mut self.log) {
                    self.log.commit(command);
                }
            }
            _ => {
                let other = [Server::Replica, Server::Dead][self.log.index_below(2)];
                self.servers = [other; SERVERS];
                self.servers[self.log.index_below(SERVERS)] = Server::Primary;
            }
        }
    }

    /// Its steps may arrive in any order, and its client may die.
    fn switch_over(&mut self) {
        let last = [SwitchoverStep::Finish, SwitchoverStep::Cancel, SwitchoverStep::Fence][self.log.index_below(3)];
        self.servers = [Server::Primary; SERVERS];
        let name = self.log.millis.to_string();
        for step in [SwitchoverStep::Start { to: None }, SwitchoverStep::Fence, last] {
            self.log.propose(None, self.config.switchover(&name, step));
        }
    }

    fn wait(&mut self, millis: u64) -> Result<(), Violation> {
        (0..millis / TICK_MS).try_for_each(|_| self.tick().map(drop))
    }

    /// Returns the endpoint that may receive data.
    fn tick(&mut self) -> Result<Option<SocketAddr>, Violation> {
        self.log.tick();
        for node in &mut self.nodes {
            node.tick(&mut self.log, &self.servers);
        }
        address::exchange(&mut self.nodes, &mut self.clients, &self.log);
        let reached = BTreeSet::from_iter(self.nodes.iter().flat_map(|node| node.reachable(self.log.millis)));
        if reached.len() > 1 {
            return Err(self.violation("single writer", format!("data may reach {reached:?}")));
        }
        if let Some(endpoint) = reached.first() {
            self.changes += u64::from(self.last.replace(*endpoint).is_some_and(|last| last != *endpoint));
        }
        Ok(reached.first().copied())
    }

    fn violation(&self, oracle: &'static str, found: String) -> Violation {
        let millis = self.log.millis;
        Violation { oracle, found, millis }
    }
}
