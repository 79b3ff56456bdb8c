//! One node: its clock, its process, and its data paths, which keep running while the process is paused or replaced.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use guideway_duties::leases::Leases;
use guideway_model::lease::{Access, WriterLease, WriterLeases};
use guideway_model::node::Incarnation;
use guideway_model::state::Applied;
use guideway_model::{Command, NodeId};

use super::{Log, Settings};
use crate::manifests;

const RENEW_INTERVAL_MS: u64 = 240;
const RELEASE_INTERVAL_MS: u64 = 60;

pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) incarnation: Incarnation,
    pub(super) cut_off_until: u64,
    pub(super) paused_until: u64,
    number: usize,
    origin: Instant,
    /// Microseconds on its clock per true millisecond.
    rate: u64,
    leases: Leases,
    messages: Vec<(u64, Message)>,
    /// The leases that its data paths enforce.
    published: WriterLeases,
    /// The leases that the data paths of its earlier processes still enforce.
    inherited: Vec<WriterLease>,
}

enum Message {
    /// A linearizable read on its way to the leader, and when it was asked for.
    Read(Instant),
    Answer(Instant, Applied),
    Replication(Applied),
}

impl Node {
    pub(super) fn new(number: usize, origin: Instant, rate: u64) -> Node {
        let id = NodeId(number as u64 + 1);
        Node {
            id,
            incarnation: Incarnation(1),
            cut_off_until: 0,
            paused_until: 0,
            number,
            origin,
            rate,
            leases: Leases::new(id, origin),
            messages: Vec::new(),
            published: WriterLeases::new(),
            inherited: Vec::new(),
        }
    }

    pub(super) fn up(&self) -> Command {
        Command::NodeUp {
            node: self.id,
            incarnation: self.incarnation,
            facts: manifests::facts(self.number),
        }
    }

    pub(super) fn down(&self) -> Command {
        Command::NodeDown {
            node: self.id,
            incarnation: self.incarnation,
        }
    }

    pub(super) fn restart(&mut self, millis: u64) {
        self.incarnation.0 += 1;
        self.leases = Leases::new(self.id, self.clock(millis));
        self.messages.clear();
        self.inherited.extend(std::mem::take(&mut self.published).into_values());
    }

    /// Passes its leases to an earlier process, which then hangs.
    pub(super) fn delegate(&mut self, millis: u64) {
        let leases = self.leases.delegate(|_| true, self.clock(millis));
        self.inherited.extend(leases.into_values());
    }

    /// The endpoints to which its data paths pass data.
    pub(super) fn reachable(&self, millis: u64, settings: Settings) -> BTreeSet<SocketAddr> {
        let passes = |lease: &WriterLease| {
            (lease.writer).filter(|writer| lease.access(*writer, self.clock(millis)) == Access::Pass)
        };
        let own = (self.published.values()).filter_map(|lease| {
            if settings.is_fenced {
                passes(lease)
            } else {
                lease.writer
            }
        });
        own.chain(self.inherited.iter().filter_map(passes)).collect()
    }

    pub(super) fn tick(&mut self, log: &mut Log) {
        if log.millis < self.paused_until {
            return;
        }
        let (millis, now) = (log.millis, self.clock(log.millis));
        if millis.is_multiple_of(RENEW_INTERVAL_MS) {
            self.messages.push((log.arrival(), Message::Read(now)));
        }
        if millis < self.cut_off_until {
            return;
        }
        if self.leases.state().revision() != log.applied.state.revision() {
            (self.messages).push((log.arrival(), Message::Replication(log.applied.clone())));
        }
        let arrived = Vec::from_iter(self.messages.extract_if(.., |(arrival, _)| *arrival <= millis));
        let has_news = !arrived.is_empty();
        for (_, message) in arrived {
            match message {
                Message::Read(asked) => {
                    (self.messages).push((log.arrival(), Message::Answer(asked, log.applied.clone())))
                }
                Message::Answer(asked, read) => self.leases.renew(asked, &read, now),
                Message::Replication(applied) => _ = self.leases.follow(&applied, now),
            }
        }
        if has_news {
            self.published = self.leases.by_pool();
        }
        // Every node also acts as the leader, which covers any election and any deposed leader that does not know it yet.
        if millis.is_multiple_of(RELEASE_INTERVAL_MS) {
            let commands = self.leases.releases(now).into_iter().chain(self.leases.expiries(now));
            commands.for_each(|command| log.propose(command));
        }
    }

    fn clock(&self, millis: u64) -> Instant {
        self.origin + Duration::from_micros(millis * self.rate)
    }
}
