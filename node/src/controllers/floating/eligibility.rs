//! Gathers the facts for `guideway_duties::eligibility`, and passes its verdict to the announcer, to the peers and to `/readyz`.
//!
//! One task runs three loops: the search for faults of the links (`findings.rs`), the decision, and the relay of peers' queries. A
//! witness runs only the last.

mod findings;
mod probes;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use guideway_consensus::{Consensus, LeaderContact};
use guideway_duties::eligibility::{AddressFacts, Condition, Eligibility, Facts, Peer, Verdict};
use guideway_plan::NodeId;
use guideway_plan::floating::{AddressReport, MoveReason, ProblemKind, WITHDRAWN, Yield};
use guideway_state::State;
use guideway_vip::{Announcer, Peers, View};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

use self::findings::Round;
use crate::data_path::DataPath;
use crate::rpc;
use crate::telemetry::readiness::Readiness;

/// The longest time between two decisions.
const STEP_INTERVAL: Duration = Duration::from_millis(200);

/// After an in-place upgrade, the lack of a leader moves no address until the node has heard from one, or for this long. The peers have to
/// connect again, while two processes compete for the CPU.
const RECONNECT_GRACE: Duration = Duration::from_secs(15);

/// Queries that are relayed at once; further ones wait in their queue.
const MAX_RELAYS: usize = 32;

pub(super) struct EligibilityTask {
    pub(super) consensus: Consensus,
    pub(super) data_path: DataPath,
    pub(super) announcer: Arc<Announcer>,
    pub(super) readiness: Readiness,
    pub(super) views: watch::Receiver<View>,
    pub(super) stopping: watch::Receiver<bool>,
    pub(super) is_upgrade: bool,
}

impl EligibilityTask {
    pub(super) async fn run(self) {
        let (rounds, serves) = (watch::Sender::default(), !self.consensus.is_witness());
        tokio::select! {
            () = findings::follow(&self.data_path, &self.announcer, self.views.clone(), &rounds), if serves => {}
            () = self.decide(rounds.subscribe()), if serves => {}
            () = self.relay() => {}
        }
    }

    async fn decide(&self, mut rounds: watch::Receiver<Round>) {
        let mut grace = self.is_upgrade.then(|| Instant::now() + RECONNECT_GRACE);
        let (mut eligibility, mut queries, mut ticks) =
            (Eligibility::default(), FuturesUnordered::new(), interval(STEP_INTERVAL));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                Ok(()) = rounds.changed() => ticks.reset(),
                Some((query, response)) = queries.next() => eligibility.receive(query, response, Instant::now()),
            }
            grace.take_if(|_| matches!(self.consensus.leader_contact(), LeaderContact::Current));
            let (round, now) = (rounds.borrow_and_update(), Instant::now());
            let mut verdict = eligibility.step(&self.facts(&round, grace.is_some_and(|end| now < end)), now);
            let ask = |query| async move { (query, rpc::offer(&self.consensus, query).await) };
            queries.extend(verdict.queries.drain(..).map(ask));
            self.publish(verdict, &round);
        }
    }

    async fn relay(&self) {
        let mut requests = self.data_path.open_relay();
        let requests = futures_util::stream::poll_fn(|context| requests.poll_recv(context));
        let relay = requests.for_each_concurrent(MAX_RELAYS, |(peer, reply)| async move {
            // The requester may have given up.
            drop(reply.send(rpc::direct_offer(&self.consensus, peer).await));
        });
        relay.await;
    }

    fn facts(&self, round: &Round, has_grace: bool) -> Facts {
        let (state, heartbeats, node) = (self.data_path.state(), self.announcer.peers(), self.consensus.node_id());
        let leases = self.data_path.leases().leases().condition(Instant::now());
        let contact = self.consensus.leader_contact();
        let (leader, leases) = match contact {
            LeaderContact::Current if self.consensus.is_leader_overdue() => (Condition::Doubtful, leases),
            LeaderContact::Current => (Condition::Good, leases),
            LeaderContact::Lost(_) if !has_grace => (Condition::Failed, leases),
            // An upgrade moves no address.
            LeaderContact::Lost(_) | LeaderContact::Awaited => (Condition::Doubtful, leases.min(Condition::Doubtful)),
        };
        let is_drained = |node: NodeId| state.draining_nodes().any(|(drained, _)| drained == node);
        let peers = state.nodes().filter(|(peer, _)| *peer != node).map(|(peer, record)| {
            let facts = Peer {
                serves: !record.facts.witness && !is_drained(peer),
                is_live: record.live,
                is_heard: heartbeats.heard.contains(&peer),
                is_current: heartbeats.current.contains(&peer),
            };
            (peer, facts)
        });
        Facts {
            addresses: self.addresses(&state, round, &heartbeats),
            leader,
            leases,
            is_stalled: heartbeats.is_stalled,
            is_leaving: *self.stopping.borrow() || is_drained(node),
            peers: peers.collect(),
            peer_has_leader: matches!(contact, LeaderContact::Lost(lost) if lost.peer_has_leader),
        }
    }

    fn addresses(&self, state: &State, round: &Round, heartbeats: &Peers) -> BTreeMap<IpAddr, AddressFacts> {
        // A peer that this node does not hear answers for the address like a foreign host.
        let has_problem = |report: &AddressReport| {
            (report.problem.as_ref())
                .is_some_and(|problem| problem.kind != ProblemKind::AddressInUse || report.unheard.is_empty())
        };
        let view = self.views.borrow();
        let addresses = view.reports.iter().filter_map(|(address, report)| {
            let facts = AddressFacts {
                findings: round.findings.get(address)?.clone(),
                needs_lease: round.leased.contains(address),
                plain_routes: round.plain_routes.get(address).cloned().unwrap_or_default(),
                has_owner: (state.address_pool_of(*address)).is_some_and(|pool| pool.spec.announce.has_owner()),
                is_held: report.is_held_by(self.consensus.node_id()),
                is_available: !has_problem(report) && !heartbeats.isolated.contains(address),
            };
            Some((*address, facts))
        });
        addresses.collect()
    }

    fn publish(&self, mut verdict: Verdict, round: &Round) {
        verdict.yields.extend(round.withdrawn.iter().map(|address| {
            let withdrawn = Yield {
                reason: MoveReason::Requested,
                is_firm: false,
                message: Some(WITHDRAWN.to_owned()),
            };
            (*address, withdrawn)
        }));
        self.announcer.set_yields(verdict.yields);
        self.announcer.set_has_leader(verdict.is_current.then_some(true));
        self.data_path.set_offer(verdict.offer);
        self.readiness.set_handicap(verdict.unready);
    }
}
