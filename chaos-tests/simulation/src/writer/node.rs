//! One member: its clock, its process, and its data paths, which keep running while the process is paused or replaced.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_duties::eligibility::Condition;
use guideway_duties::leases::Leases;
use guideway_plan::NodeId;
use guideway_plan::lease::{self, Access, WriterLease, WriterLeases};
use guideway_plan::node::Incarnation;
use guideway_plan::pin::PoolNumber;
use guideway_state::state::Applied;
use guideway_state::{Command, State};

use super::address::Floating;
use super::health::{Prober, Server};
use super::log::Log;
use super::{Mechanism, SERVERS, Settings};

const RENEW_INTERVAL_MS: u64 = 240;
const RELEASE_INTERVAL_MS: u64 = 60;
const REPORT_INTERVAL_MS: u64 = 100;
/// How long a report may take to be applied, before the node compares its votes with its state again.
const REPORT_TIMEOUT_MS: u64 = 2_000;
/// How long a linearizable read waits for the node to catch up.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) number: usize,
    pub(super) settings: Settings,
    pub(super) floating: Floating,
    /// How many sessions the data paths have closed.
    pub(super) resets: u64,
    incarnation: Incarnation,
    origin: Instant,
    /// Microseconds on its clock per true millisecond.
    rate: u64,
    applied: Applied,
    /// When it last heard from a leader.
    contact: u64,
    leases: Leases,
    prober: Prober,
    /// When it proposed votes, and its log index then.
    reported: (u64, u64),
    messages: Vec<(u64, Message)>,
    /// The leases that its data paths enforce.
    published: WriterLeases,
    /// Clients keep a connection through every route on which one could be opened.
    sessions: BTreeSet<(PoolNumber, SocketAddr)>,
    /// The leases that the data paths of its earlier processes still enforce.
    inherited: Vec<WriterLease>,
}

enum Message {
    /// A linearizable read on its way to the leader, and when it was asked for.
    Read(Instant),
    /// The read index, which the node must apply first.
    Answer(Instant, u64),
    Replication(Applied),
}

impl Node {
    pub(super) fn new(
        number: usize,
        (origin, rate): (Instant, u64),
        is_bgp: bool,
        settings: Settings,
        log: &mut Log,
    ) -> Node {
        let (id, incarnation) = (NodeId(number as u64 + 1), Incarnation(1));
        let node = Node {
            id,
            number,
            settings,
            floating: Floating::new((id, incarnation), is_bgp, log),
            resets: 0,
            incarnation,
            origin,
            rate,
            applied: Applied::default(),
            contact: 0,
            leases: Leases::new(id, origin),
            prober: Prober::new(log.below(u32::MAX.into())),
            reported: (0, 0),
            messages: Vec::new(),
            published: WriterLeases::new(),
            sessions: BTreeSet::new(),
            inherited: Vec::new(),
        };
        log.commit(node.up(log));
        node
    }

    pub(super) fn down(&self) -> Command {
        Command::NodeDown {
            node: self.id,
            incarnation: self.incarnation,
        }
    }

    pub(super) fn restart(&mut self, log: &mut Log) {
        self.incarnation.0 += 1;
        self.leases = Leases::new(self.id, self.clock(log.millis));
        self.leases.follow(&self.applied, self.clock(log.millis));
        self.prober = Prober::new(log.below(u32::MAX.into()));
        self.floating = Floating::new((self.id, self.incarnation), self.floating.is_bgp, log);
        self.messages.clear();
        self.inherited.extend(self.published.values());
        self.published = self.leases.by_pool();
    }

    /// Passes its leases to an earlier process, which then hangs.
    pub(super) fn delegate(&mut self, millis: u64) {
        let leases = self.leases.delegate(|_| true, self.clock(millis));
        self.inherited.extend(leases.into_values());
    }

    pub(super) fn applied(&self) -> &Applied {
        &self.applied
    }

    pub(super) fn clock(&self, millis: u64) -> Instant {
        self.origin + Duration::from_micros(millis * self.rate)
    }

    /// The state of its contact with the leader, and of its renewals.
    pub(super) fn conditions(&self, millis: u64) -> (Condition, Condition) {
        let leader = match millis - self.contact {
            ..400 => Condition::Good,
            400..3_000 => Condition::Doubtful,
            3_000.. => Condition::Failed,
        };
        match self.settings.without {
            Some(Mechanism::LeaseFault) => (leader, Condition::Good),
            _ => (leader, self.leases.condition(self.clock(millis))),
        }
    }

    /// The endpoint of a new connection through its oldest route.
    pub(super) fn target(&self, millis: u64) -> Option<SocketAddr> {
        self.published.values().next()?.target(self.clock(millis))
    }

    /// The endpoints to which its data paths pass data.
    pub(super) fn reachable(&self, millis: u64) -> BTreeSet<SocketAddr> {
        let now = self.clock(millis);
        let passes = |lease: &WriterLease| (lease.writer).filter(|writer| lease.access(*writer, now) == Access::Pass);
        let own = self
            .sessions
            .iter()
            .filter(|session| self.access(**session, now) == Access::Pass);
        (own.map(|(_, endpoint)| *endpoint)
            .chain(self.inherited.iter().filter_map(passes)))
        .collect()
    }

    pub(super) fn tick(&mut self, log: &mut Log, servers: &[Server; SERVERS]) {
        if !log.is_running(self.number) {
            return;
        }
        let (millis, now) = (log.millis, self.clock(log.millis));
        let serves = self.number < log.serving();
        if millis.is_multiple_of(RENEW_INTERVAL_MS) && serves && log.reaches_leader(self.number) {
            self.messages.push((log.arrival(), Message::Read(now)));
        }
        if self.receive(log) && serves {
            self.published = self.leases.by_pool();
            self.update_sessions(now);
        }
        if serves {
            let is_isolated = millis < log.hosts[self.number].isolated_until;
            (self.prober).tick(&self.applied.state, (!is_isolated).then_some(servers), now);
        }
        if millis.is_multiple_of(REPORT_INTERVAL_MS) {
            self.report(log);
        }
        // Every node also acts as the leader, which covers any election and any deposed leader that does not know it yet.
        if millis.is_multiple_of(RELEASE_INTERVAL_MS) && self.leases.has_timers() {
            let commands = self.leases.releases(now).into_iter().chain(self.leases.expiries(now));
            commands.for_each(|command| log.propose(Some(self.number), command));
        }
    }

    /// Returns whether its leases may have changed.
    fn receive(&mut self, log: &mut Log) -> bool {
        let (millis, now) = (log.millis, self.clock(log.millis));
        let appends = log.hears_leader(self.number) && log.disk_fault(self.number).is_none();
        if log.hears_leader(self.number) {
            self.contact = millis;
        }
        if appends && self.applied.index != log.applied.index {
            (self.messages).push((log.arrival(), Message::Replication(log.applied.clone())));
        }
        let mut has_news = false;
        for (_, message) in Vec::from_iter(self.messages.extract_if(.., |(arrival, _)| *arrival <= millis)) {
            match message {
                Message::Read(asked) if log.reaches_leader(self.number) => {
                    self.messages
                        .push((log.arrival(), Message::Answer(asked, log.applied.index)));
                }
                Message::Answer(asked, index) if self.applied.index >= index => {
                    self.leases.renew(asked, &self.applied, now);
                    has_news = true;
                }
                Message::Answer(asked, _) if now < asked + READ_TIMEOUT => self.messages.push((millis, message)),
                Message::Replication(applied) if appends && applied.index > self.applied.index => {
                    has_news |= self.leases.follow(&applied, now);
                    self.applied = applied;
                }
                Message::Read(_) | Message::Answer(..) | Message::Replication(_) => {}
            }
        }
        has_news
    }

    fn report(&mut self, log: &mut Log) {
        let (state, (at, index)): (Arc<State>, _) = (Arc::clone(&self.applied.state), self.reported);
        let Some(record) = state.node(self.id) else { return };
        if self.applied.index <= index && log.millis < at + REPORT_TIMEOUT_MS {
            return;
        }
        let command = if !record.live || record.incarnation != Some(self.incarnation) {
            self.up(log)
        } else {
            let (node, incarnation) = (self.id, self.incarnation);
            match self.prober.votes(&state, (node, incarnation)) {
                changes if changes.is_empty() => return,
                changes => Command::ReportHealth {
                    node,
                    incarnation,
                    changes,
                },
            }
        };
        self.reported = (log.millis, self.applied.index);
        log.propose(Some(self.number), command);
    }

    fn up(&self, log: &Log) -> Command {
        Command::NodeUp {
            node: self.id,
            incarnation: self.incarnation,
            facts: log.facts(self.number),
        }
    }

    fn update_sessions(&mut self, now: Instant) {
        let mut sessions = std::mem::take(&mut self.sessions);
        let before = sessions.len();
        sessions.retain(|session| self.access(*session, now) != Access::Close);
        self.resets += (before - sessions.len()) as u64;
        sessions.extend((self.published.iter()).filter_map(|(pool, lease)| Some((*pool, lease.target(now)?))));
        self.sessions = sessions;
    }

    fn access(&self, (pool, endpoint): (PoolNumber, SocketAddr), now: Instant) -> Access {
        match (
            lease::of_session(&self.published, pool, endpoint),
            self.settings.without,
        ) {
            (_, Some(Mechanism::LifelongFence)) if !self.published.contains_key(&pool) => Access::Pass,
            (Some(lease), Some(Mechanism::Deadline)) if lease.writer == Some(endpoint) => Access::Pass,
            (Some(lease), _) => lease.access(endpoint, now),
            (None, _) => Access::Close,
        }
    }
}
