//! While a quorum exists and one of its nodes reaches the writer, that node gets the traffic within five seconds.
//!
//! Each round injects a fault that leaves a quorum, changes the database or its objects meanwhile, and heals the fault.

use std::net::SocketAddr;

use guideway_state::Command;
use guideway_state::command::SwitchoverStep;

use super::config::REPLICA;
use super::health::{Server, server_at};
use super::log::{Disk, Host, TICK_MS};
use super::{Run, SERVERS, Settings};
use crate::action::NODES;
use crate::oracle::Violation;

const ROUNDS: usize = 4;

/// The promise.
const DEADLINE_MS: u64 = 5_000;
/// How long the next epoch may take to open. At worst a node with a failed disk neither votes nor releases its lease.
const ELECTION_MS: u64 = 12_000;
/// How long clients must be served after a deadline.
const OBSERVATION_MS: u64 = 2_000;
/// Longer than the hold-down of an address.
const HEALING_MS: u64 = 7_000;

const FOREVER: u64 = u64::MAX;

/// A fault of one member, or between it and a second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// None.
    Nothing,
    /// Its disk is full.
    FullDisk,
    /// Its store has failed.
    FailedDisk,
    /// Its process is stopped.
    Freeze,
    /// Its peer port is blocked in both directions.
    CutOff,
    /// Its connections to the second member fail, but not those from there.
    OneWay,
    /// No connection passes between the two, but heartbeats do.
    NoPeerLink,
    /// Nothing passes between the two, as with isolated switch ports.
    NoLink,
    /// It reaches no server.
    NoServers,
    /// Only it reaches the servers.
    OthersNoServers,
}

/// A change of the database or its objects during a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Nothing.
    Nothing,
    /// The primary loses power, and a replica is promoted.
    Crash,
    /// The primary is demoted, and a replica is promoted.
    Demotion,
    /// The primary fails its check for 1.5 s, five times.
    Flapping,
    /// A switchover whose command takes ten seconds, in which the wall clocks jump.
    Switchover,
    /// The Backend and its route get other names.
    Rename,
    /// A second Backend has the same servers.
    SecondBackend,
    /// A second route has a check of its own, which the writer passes or fails.
    SecondRoute,
    /// The objects are replaced by a Backend whose check is in a policy.
    Replacement,
}

impl Fault {
    /// All of them.
    pub const ALL: [Fault; 10] = [
        Fault::Nothing,
        Fault::FullDisk,
        Fault::FailedDisk,
        Fault::Freeze,
        Fault::CutOff,
        Fault::OneWay,
        Fault::NoPeerLink,
        Fault::NoLink,
        Fault::NoServers,
        Fault::OthersNoServers,
    ];
}

impl Change {
    /// All of them.
    pub const ALL: [Change; 9] = [
        Change::Nothing,
        Change::Crash,
        Change::Demotion,
        Change::Flapping,
        Change::Switchover,
        Change::Rename,
        Change::SecondBackend,
        Change::SecondRoute,
        Change::Replacement,
    ];
}

/// Runs a few rounds, each with one of these faults and one of these changes.
///
/// # Errors
/// The first violation, with the round that led to it.
pub fn run(seed: u64, settings: Settings, faults: &[Fault], changes: &[Change]) -> Result<(), Violation> {
    let mut run = Run::new(seed, settings);
    // The first endpoint need not be the primary.
    run.servers.rotate_right(usize::from(seed & 4 != 0));
    run.expect_service(ELECTION_MS)?;
    for _ in 0..ROUNDS {
        let (fault, change) = (
            faults[run.log.index_below(faults.len())],
            changes[run.log.index_below(changes.len())],
        );
        let first = run.log.index_below(NODES);
        let second = (first + 1 + run.log.index_below(NODES - 1)) % NODES;
        run.round(fault, (first, second), change)
            .map_err(|violation| Violation {
                found: format!("{fault:?} of {first} and {second}, {change:?}: {}", violation.found),
                ..violation
            })?;
    }
    Ok(())
}

impl Run {
    fn round(&mut self, fault: Fault, members: (usize, usize), change: Change) -> Result<(), Violation> {
        let phase = self.log.below(500);
        self.wait(phase)?;
        self.inject(fault, members);
        self.expect_service(DEADLINE_MS)?;
        self.change(change)?;
        self.log.hosts = [Host::default(); NODES];
        self.wait(HEALING_MS)?;
        self.expect_service(0)?;
        if matches!(change, Change::SecondBackend | Change::SecondRoute) {
            let commands = self.config.rename();
            self.edit(commands)?;
        }
        Ok(())
    }

    fn inject(&mut self, fault: Fault, (first, second): (usize, usize)) {
        let log = &mut self.log;
        match fault {
            Fault::Nothing => {}
            Fault::FullDisk => log.hosts[first].disk = (Disk::Full, FOREVER),
            Fault::FailedDisk => log.hosts[first].disk = (Disk::Failed, FOREVER),
            Fault::Freeze => log.hosts[first].paused_until = FOREVER,
            Fault::CutOff => log.cut_off(first, FOREVER),
            Fault::OneWay => log.block(first, second, FOREVER),
            Fault::NoPeerLink | Fault::NoLink => {
                for (from, to) in [(first, second), (second, first)] {
                    log.block(from, to, FOREVER);
                    log.hosts[from].apart_until[to] = if fault == Fault::NoLink { FOREVER } else { 0 };
                }
            }
            Fault::NoServers => log.hosts[first].isolated_until = FOREVER,
            Fault::OthersNoServers => {
                let kept = first % log.serving();
                (0..NODES).for_each(|other| log.hosts[other].isolated_until = if other == kept { 0 } else { FOREVER });
            }
        }
    }

    fn change(&mut self, change: Change) -> Result<(), Violation> {
        match change {
            Change::Nothing => Ok(()),
            Change::Crash => self.promote(Server::Dead),
            Change::Demotion => self.promote(Server::Replica),
            Change::Flapping => (0..5).try_for_each(|_| {
                let before = std::mem::replace(&mut self.servers, [Server::Replica; SERVERS]);
                self.wait(1_500)?;
                self.servers = before;
                self.expect_service(DEADLINE_MS)
            }),
            Change::Switchover => self.switch_over_slowly(),
            Change::Rename => {
                let commands = self.config.rename();
                self.edit(commands)
            }
            Change::SecondBackend => {
                let commands = self.config.add_backend(3, None);
                self.edit(commands)
            }
            Change::SecondRoute => {
                let commands = self.config.add_route(["/health", REPLICA][self.log.index_below(2)]);
                self.edit(commands)
            }
            Change::Replacement => {
                let restore = self.config.restore();
                self.log.commit(restore);
                self.expect_service_only_by_primary(ELECTION_MS)
            }
        }
    }

    /// An edit that must reset no connection of the nodes that serve.
    fn edit(&mut self, commands: Vec<Command>) -> Result<(), Violation> {
        let resets = |run: &Run| {
            Vec::from_iter(
                run.clients
                    .entries(&run.nodes, &run.log)
                    .iter()
                    .map(|node| (node.id, node.resets)),
            )
        };
        let before = resets(self);
        self.log.commit(Command::Together(commands));
        self.expect_service_only_by_primary(DEADLINE_MS)?;
        match resets(self)
            .into_iter()
            .find(|(node, now)| before.iter().any(|(other, then)| other == node && then != now))
        {
            Some((node, _)) => Err(self.violation("edit", format!("node {node} has reset connections"))),
            None => Ok(()),
        }
    }

    /// The primary becomes `former`, and the next server the primary.
    fn promote(&mut self, former: Server) -> Result<(), Violation> {
        self.swap_primary(former);
        self.await_writer()?;
        self.expect_service(DEADLINE_MS)?;
        self.servers = self.servers.map(|server| {
            if server == Server::Dead {
                Server::Replica
            } else {
                server
            }
        });
        Ok(())
    }

    fn swap_primary(&mut self, former: Server) {
        let primary = self
            .servers
            .iter()
            .position(|server| *server == Server::Primary)
            .unwrap_or_default();
        (self.servers[primary], self.servers[(primary + 1) % SERVERS]) = (former, Server::Primary);
    }

    fn switch_over_slowly(&mut self) -> Result<(), Violation> {
        let name = self.log.millis.to_string();
        let step = |run: &mut Run, step| run.log.commit(run.config.switchover(&name, step));
        step(self, SwitchoverStep::Start { to: None });
        for second in 0..15 {
            step(self, SwitchoverStep::Fence);
            self.log.clock_step_ms += if second == 8 { 30_000 } else { 0 };
            for _ in 0..1_000 / TICK_MS {
                // The command starts once every lease has expired.
                if let Some(endpoint) = self.tick()?.filter(|_| second >= 5) {
                    return Err(self.violation("switchover", format!("{endpoint} gets data while the command runs")));
                }
            }
        }
        self.swap_primary(Server::Replica);
        step(self, SwitchoverStep::Finish);
        self.expect_service_only_by_primary(DEADLINE_MS)
    }

    fn await_writer(&mut self) -> Result<(), Violation> {
        for _ in 0..ELECTION_MS / TICK_MS {
            self.tick()?;
            let mut writers = self
                .log
                .applied
                .state
                .single_writers()
                .filter_map(|(.., writer)| writer.endpoint);
            if writers.any(|writer| self.is_primary(writer)) {
                return Ok(());
            }
        }
        Err(self.violation("election", "the primary has not become the writer".to_owned()))
    }

    fn expect_service_only_by_primary(&mut self, deadline_ms: u64) -> Result<(), Violation> {
        for _ in 0..deadline_ms / TICK_MS {
            if let Some(endpoint) = self.tick()?.filter(|endpoint| !self.is_primary(*endpoint)) {
                return Err(self.violation("replica", format!("{endpoint} gets data")));
            }
        }
        self.expect_service(0)
    }

    /// After the deadline, every new connection must reach the primary.
    fn expect_service(&mut self, deadline_ms: u64) -> Result<(), Violation> {
        self.wait(deadline_ms)?;
        for _ in 0..OBSERVATION_MS / TICK_MS {
            let (log, entries) = (&self.log, self.clients.entries(&self.nodes, &self.log));
            let failing = entries.iter().find(|node| {
                let is_isolated = log.millis < log.hosts[node.number].isolated_until;
                is_isolated || !node.target(log.millis).is_some_and(|target| self.is_primary(target))
            });
            match failing {
                Some(node) => {
                    return Err(self.violation(
                        "service",
                        format!("member {} gets clients, and fails them", node.number),
                    ));
                }
                None if entries.is_empty() => {
                    return Err(self.violation("service", "no node gets the clients".to_owned()));
                }
                None => self.tick()?,
            };
        }
        Ok(())
    }

    fn is_primary(&self, endpoint: SocketAddr) -> bool {
        server_at(&self.servers, endpoint) == Server::Primary
    }
}
