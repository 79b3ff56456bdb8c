//! A stand-in for Raft: leader election, the committed log, and the leader's periodic tasks.

use std::sync::Arc;

use guideway_duties::leader::{Term, expiry};
use guideway_duties::pins::Answer;
use guideway_resources::meta::UnixMillis;
use guideway_state::{Command, Outcome, Proposal};

use super::{Cluster, Member};
use crate::action::NODES;
use crate::manifests;
use crate::oracle::{Oracles, Violation};

/// The simulation's start time, in Unix milliseconds.
const START_TIME_MS: u64 = 1_700_000_000_000;

/// The duration of an election.
const ELECTION_MS: u64 = 300;

/// The interval of the leader's tasks.
const LEADER_TICK_MS: u64 = 100;

/// A member is marked down after this long without contact.
const FAILURE_TIMEOUT_MS: u64 = 1_000;

impl Cluster<'_> {
    /// Commits the bootstrap commands, and starts every node.
    pub(super) fn bootstrap(&mut self) {
        for command in manifests::bootstrap_commands(manifests::listener_and_route(), &self.weights) {
            let outcome = self.append(command);
            assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
        }
        for node in 0..NODES {
            self.start(node, true);
        }
    }

    /// Deposes an ineligible leader, and elects a new one after the election delay.
    pub(super) fn elect(&mut self) {
        let now = self.now.millis;
        if self.leader.is_some_and(|leader| !self.can_lead(leader)) {
            (self.leader, self.elected) = (None, now);
        }
        if self.leader.is_none() && now >= self.elected + ELECTION_MS {
            let next = (0..NODES).find(|node| self.can_lead(*node));
            next.into_iter().for_each(|node| self.transfer_leadership(node));
        }
    }

    /// Makes a node the leader, if it is eligible.
    pub(super) fn transfer_leadership(&mut self, node: usize) {
        if self.can_lead(node) && self.leader != Some(node) {
            if self.leader.replace(node).is_none() {
                self.elected = self.now.millis;
            }
            self.term = Term::new(self.term.number() + 1);
        }
    }

    fn can_lead(&self, node: usize) -> bool {
        let heard = self.members.iter().filter(|member| member.is_reachable()).count();
        let member = &self.members[node];
        let process = member.process.as_ref().filter(|_| member.connected);
        2 * heard > NODES && process.is_some_and(|process| process.stalled_until <= self.now.millis)
    }

    /// Runs the leader's tasks: failure detection, skipping nodes that do not prepare, and expiry.
    pub(super) fn lead(&mut self, oracles: &mut Oracles) -> Result<(), Violation> {
        let now = self.now.millis;
        for member in &mut self.members {
            if member.is_reachable() {
                member.silent_since = None;
            } else {
                member.silent_since.get_or_insert(now);
            }
        }
        if self.leader.is_none() || now < self.last_leader_tick + LEADER_TICK_MS {
            return Ok(());
        }
        self.last_leader_tick = now;
        let state = Arc::clone(&self.committed.state);
        let lost = |member: &&Member| {
            member
                .silent_since
                .is_some_and(|since| since + FAILURE_TIMEOUT_MS <= now)
        };
        let silent = self.members.iter().filter(lost).filter_map(|member| {
            let record = state.node(member.id).filter(|record| record.live)?;
            Some(Command::NodeDown {
                node: member.id,
                incarnation: record.incarnation?,
            })
        });
        let mut commands: Vec<Command> = silent.collect();
        commands.extend(self.term.lost(&state, self.now.instant()));
        commands.extend(self.hooks.expiry(expiry(&state, UnixMillis(START_TIME_MS + now))));
        for command in commands {
            self.commit(command, oracles)?;
        }
        Ok(())
    }

    /// Proposes a command from a node.
    pub(super) fn propose(
        &mut self,
        node: usize,
        command: Command,
        oracles: &mut Oracles,
    ) -> Result<Answer, Violation> {
        if self.leader.is_none() || !self.members[node].connected {
            return Ok(Answer::Failed);
        }
        let (index, is_done) = self.commit(command, oracles)?;
        Ok(if is_done {
            Answer::Committed { index }
        } else {
            Answer::Refused
        })
    }

    /// Appends a command to the log. Returns its index, and whether it was accepted.
    pub(super) fn commit(&mut self, command: Command, oracles: &mut Oracles) -> Result<(u64, bool), Violation> {
        let before = Arc::clone(&self.committed.state);
        let outcome = self.append(command);
        oracles.on_commit(self, &before)?;
        Ok((self.committed.index, !matches!(outcome, Outcome::Refused(_))))
    }

    fn append(&mut self, command: Command) -> Outcome {
        let entry = Proposal {
            time: UnixMillis(START_TIME_MS + self.now.millis),
            command,
        };
        self.log.push(entry.clone());
        self.committed.index += 1;
        Arc::make_mut(&mut self.committed.state).apply(entry)
    }
}

impl Member {
    /// Whether its peers can reach it. A stalled node still answers heartbeats.
    fn is_reachable(&self) -> bool {
        self.connected && self.process.is_some()
    }
}
