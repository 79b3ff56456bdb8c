//! The state machine of one Layer 2 address on one node. `provider.rs` has what differs for an address with a hook.
//!
//! ```text
//!         the owner hands over, or a majority
//!         acknowledges, or nobody answers probes              on the interface
//!  Idle ─────────────────────────────────────────▶ Acquiring ─────────────────▶ Owning
//!   ▲ ▲                                                │ outranked                │ │ the successor owns it
//!   │ └────────────────────────────────────────────────┴──────────────────────────┘ ▼
//!   │                 outranked or withdrawn; or, without a majority,            Lingering
//!   │                 answered or isolated                                          │
//!   └───────────────────────────────────────────────────────────────────────────────┘
//! ```

mod defense;
mod outage;
mod provider;
pub(super) mod snapshot;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use guideway_plan::NodeId;
use guideway_plan::floating::{AddressProblem, AddressReport, Assignment, MoveReason, Ownership, ProblemKind};
use serde::{Deserialize, Serialize};

use self::provider::Provider;
use super::heartbeat::{Echo, Record, Role, Support};
use super::hook::{Hook, HookTiming};
use super::{Actions, Mac, is_within};

/// How long the kernel of a dead process may still answer: the lease, and the slack of the kernel's timer.
const OLD_LEASE: Duration = Duration::from_secs(3);
/// Unanswered probes before the first successor takes an address.
const PROBES: u32 = 3;
/// Heartbeat intervals that each successor waits longer than the one before.
const STAGGER: u32 = 4;
/// Time between probes that are expected to change nothing.
const SLOW_PROBE: Duration = Duration::from_millis(500);
/// How long an owner without a majority keeps an address while no host answers it; also how long a conflict is remembered.
pub(super) const SILENCE: Duration = Duration::from_millis(1500);
/// How long the previous owner keeps an address after a handover, to deliver replies and to reset its connections.
const LINGER: Duration = Duration::from_millis(300);
/// How long a lost owner is still reported, so that a failover does not show as an outage in conditions.
const OWNER_MEMORY: Duration = Duration::from_secs(2);

/// The segment's inputs to one step.
pub(super) struct Context<'a> {
    pub(super) node: NodeId,
    pub(super) mac: Mac,
    pub(super) now: Duration,
    pub(super) interval: Duration,
    pub(super) timeout: Duration,
    pub(super) voters: &'a BTreeSet<NodeId>,
    pub(super) leaving: Option<MoveReason>,
    pub(super) has_listened: bool,
    pub(super) has_leader: bool,
    pub(super) witness: Option<Duration>,
    pub(super) hook_timing: HookTiming,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Phase {
    Idle,
    Acquiring(Ownership),
    Owning {
        tenure: Ownership,
        since: Duration,
        handover: Option<(NodeId, MoveReason)>,
    },
    Lingering {
        until: Duration,
    },
}

/// A peer's latest record.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Seen {
    from: Echo,
    record: Record,
    heard: Duration,
    /// When a record last came with a recent echo.
    answered: Option<Duration>,
}

/// Another host that uses the address.
#[derive(Clone, Copy, Debug)]
struct Conflict {
    mac: Mac,
    first: Duration,
    last: Duration,
}

/// A packet that is due, but subject to the rate limit.
#[derive(Clone, Copy, Debug)]
enum Deferred {
    Probe,
    Announcement,
}

#[derive(Debug)]
pub(super) struct Address {
    assignment: Assignment,
    able: bool,
    /// Why the node hands the address to any standby, if it does.
    impaired: Option<MoveReason>,
    /// Whether it also lets go without a standby.
    is_withdrawn: bool,
    /// As of the last step.
    deferred: Option<Deferred>,
    installed: bool,
    phase: Phase,
    peers: BTreeMap<NodeId, Seen>,
    /// The highest epoch of any owner.
    epoch: u32,
    /// The last owner that this node saw, and when.
    last_owner: Option<(Ownership, Duration)>,
    /// When this node, or a peer that it hears, last saw an owner.
    owned: Option<Duration>,
    /// Since when the node waits for its turn to take the address.
    orphaned: Option<Duration>,
    /// When a majority last answered, or the node could not tell.
    acknowledged: Duration,
    conflict: Option<Conflict>,
    probed: Option<Duration>,
    /// Probes since the last answer.
    unanswered: u32,
    announced: Option<Duration>,
    /// When this node last learned that another may have announced the address.
    contested: Duration,
    /// How long the address had no owner before this node's tenure, if it has heard the previous one.
    unserved: Option<Duration>,
    provider: Provider,
}

impl Address {
    pub(super) fn new(assignment: Assignment) -> Address {
        Address {
            assignment,
            able: false,
            impaired: None,
            is_withdrawn: false,
            deferred: None,
            installed: false,
            phase: Phase::Idle,
            peers: BTreeMap::new(),
            epoch: 0,
            last_owner: None,
            owned: None,
            orphaned: None,
            acknowledged: Duration::ZERO,
            conflict: None,
            probed: None,
            unanswered: 0,
            announced: None,
            contested: Duration::ZERO,
            unserved: None,
            provider: Provider::default(),
        }
    }

    pub(super) fn configure(&mut self, assignment: Assignment, able: bool) {
        self.epoch = self.epoch.max(assignment.epoch);
        self.peers.retain(|node, _| assignment.order.contains(node));
        if assignment.hook != self.assignment.hook {
            self.provider.hook.iter_mut().for_each(Hook::restart);
        }
        (self.assignment, self.able) = (assignment, able);
    }

    pub(super) fn receive(&mut self, from: Echo, record: &Record, is_mutual: bool, now: Duration) {
        let before = self
            .peers
            .get(&from.node)
            .filter(|seen| seen.from.incarnation == from.incarnation);
        if before.is_some_and(|seen| seen.from.sent_us >= from.sent_us) {
            return;
        }
        let seen = Seen {
            from,
            record: *record,
            heard: now,
            answered: is_mutual.then_some(now).or(before.and_then(|seen| seen.answered)),
        };
        self.peers.insert(from.node, seen);
        if matches!(record.role, Role::Owner { .. }) {
            self.contest(now);
        }
        if let Some(owner) = record.supports.filter(|support| support.owns) {
            self.epoch = self.epoch.max(owner.epoch);
        }
        if self.has_hook() {
            self.learn_epoch(from.node, record);
        }
    }

    pub(super) fn heard(&mut self, mac: Mac, now: Duration) {
        let first = self.conflict.map_or(now, |conflict| conflict.first);
        self.conflict = Some(Conflict { mac, first, last: now });
        self.unanswered = 0;
    }

    pub(super) fn set_installed(&mut self, installed: bool) {
        self.installed = installed;
    }

    pub(super) fn set_impaired(&mut self, impaired: Option<MoveReason>, is_withdrawn: bool) {
        (self.impaired, self.is_withdrawn) = (impaired, is_withdrawn);
    }

    pub(super) fn is_announced(&self) -> bool {
        self.announced.is_some()
    }

    pub(super) fn has_deferred(&self) -> bool {
        self.deferred.is_some()
    }

    pub(super) fn last_packet(&self) -> Option<Duration> {
        self.probed.max(self.announced)
    }

    pub(super) fn send_deferred(&mut self, actions: &mut Actions, now: Duration) {
        match self.deferred.take() {
            Some(Deferred::Probe) => {
                actions.probes.push(self.assignment.address);
                (self.probed, self.unanswered) = (Some(now), self.unanswered + 1);
            }
            Some(Deferred::Announcement) => {
                actions.announcements.push(self.assignment.address);
                self.announced = Some(now);
            }
            None => {}
        }
    }

    /// The kernel may have removed the address, and another node may own it.
    pub(super) fn expire(&mut self) {
        self.enter(Phase::Idle);
        self.owned = None;
    }

    pub(super) fn is_leased(&self) -> bool {
        self.phase != Phase::Idle || self.provider.is_retained
    }

    pub(super) fn is_handing_over(&self, now: Duration) -> bool {
        matches!(self.phase, Phase::Owning { handover: Some(_), .. }) || self.awaits_provider(now)
    }

    pub(super) fn report(&self, unheard: Vec<NodeId>, now: Duration) -> AddressReport {
        let lasting = self
            .conflict
            .filter(|conflict| conflict.last >= conflict.first + OLD_LEASE);
        let problem = lasting.map(|conflict| AddressProblem {
            kind: ProblemKind::AddressInUse,
            message: format!(
                "another host (MAC {}) answers for the address; remove it there, or use another address. If it is a Kubernetes \
                 node with kube-proxy in mode IPVS, set ipvs.strictARP to true",
                conflict.mac.map(|byte| format!("{byte:02x}")).join(":")
            ),
        });
        let recent = self.last_owner.filter(|(_, seen)| now < *seen + OWNER_MEMORY);
        AddressReport {
            owner: recent.map(|(owner, _)| owner),
            problem: problem.or_else(|| self.provider.problem()),
            unheard,
            bgp: None,
            hook: self.provider.report(),
            retained: self.provider.is_retained,
        }
    }

    pub(super) fn step(&mut self, context: &Context<'_>, actions: &mut Actions) -> Record {
        let now = context.now;
        self.deferred = None;
        self.conflict.take_if(|conflict| now >= conflict.last + SILENCE);
        if !context.has_listened || self.has_majority(context, |_| true) {
            self.acknowledged = now;
        }
        self.expire_provider_timers(context);
        let mut claim = None;
        match self.phase {
            Phase::Idle => claim = self.stand_by(context, actions),
            Phase::Acquiring(tenure) if !self.able || self.is_outranked(tenure, context) => self.enter(Phase::Idle),
            Phase::Acquiring(tenure) if self.installed => {
                self.epoch = self.epoch.max(tenure.epoch);
                self.unserved = self.time_without_owner(tenure, now);
                self.enter(Phase::Owning {
                    tenure,
                    since: now,
                    handover: None,
                });
                self.own(context, actions);
            }
            Phase::Acquiring(_) => {}
            Phase::Owning { .. } => self.own(context, actions),
            Phase::Lingering { until } if now >= until => self.enter(Phase::Idle),
            Phase::Lingering { .. } => {}
        }
        let role = match (self.phase, claim) {
            (Phase::Owning { tenure, handover, .. }, _) if self.provider.is_pending() => Role::PendingOwner {
                epoch: tenure.epoch,
                reason: tenure.reason,
                handover,
            },
            (Phase::Owning { tenure, handover, .. }, _) => Role::Owner {
                epoch: tenure.epoch,
                reason: tenure.reason,
                handover,
            },
            (Phase::Acquiring(Ownership { epoch, .. }), _) | (_, Some(epoch)) => Role::Claimant { epoch },
            _ if self.is_eligible(context) && !self.is_impaired() => Role::Standby,
            _ => Role::Ineligible,
        };
        Record {
            address: self.assignment.address,
            role,
            supports: (self.support(role, context)).map(|support| self.reject_outdated(support, context.node)),
        }
    }

    fn enter(&mut self, phase: Phase) {
        self.provider.is_retained |= self.provider.hook.take().is_some();
        self.phase = phase;
        (self.orphaned, self.conflict, self.announced, self.unanswered) = (None, None, None, 0);
    }

    fn is_impaired(&self) -> bool {
        self.impaired.is_some() || self.provider.hold_down.is_some()
    }

    fn is_eligible(&self, context: &Context<'_>) -> bool {
        self.able && !self.is_withdrawn && context.leaving.is_none()
    }

    /// The records of peers with which heartbeats pass in both directions.
    fn alive<'a>(&'a self, context: &'a Context<'_>) -> impl Iterator<Item = (NodeId, &'a Record)> {
        let alive = (self.peers.iter()).filter(|(_, seen)| is_within(seen.answered, context.timeout, context.now));
        alive.map(|(node, seen)| (*node, &seen.record))
    }

    /// Whether this node and the live peers that `agree` are a majority of the voters.
    fn has_majority(&self, context: &Context<'_>, agrees: impl Fn(&Record) -> bool) -> bool {
        let peers = self
            .alive(context)
            .filter(|(_, record)| agrees(record))
            .map(|(node, _)| node);
        let votes = peers.chain([context.node]).filter(|node| context.voters.contains(node));
        votes.count() * 2 > context.voters.len()
    }

    /// The higher epoch wins, then the earlier node in the rendezvous order.
    fn rank(&self, node: NodeId, epoch: u32) -> (u32, Reverse<usize>) {
        let place = self.assignment.order.iter().position(|other| *other == node);
        (epoch, Reverse(place.unwrap_or(usize::MAX)))
    }

    /// Whether some peer sees a better owner. A one-way link is enough to learn that.
    fn is_outranked(&self, tenure: Ownership, context: &Context<'_>) -> bool {
        let heard = self
            .peers
            .values()
            .filter(|seen| context.now < seen.heard + context.timeout);
        let mut owners = heard
            .filter_map(|seen| seen.record.supports)
            .filter(|support| support.owns);
        let is_outdated = self.has_hook() && self.epoch > tenure.epoch;
        is_outdated
            || owners.any(|other| {
                other.node != tenure.node && self.rank(other.node, other.epoch) > self.rank(tenure.node, tenure.epoch)
            })
    }

    /// The best owner among `roles`, with the handover that it asks for.
    fn best_owner(
        &self,
        roles: impl Iterator<Item = (NodeId, Role)>,
    ) -> Option<(Ownership, Option<(NodeId, MoveReason)>)> {
        let owners = roles.filter_map(|(node, role)| match role {
            Role::Owner {
                epoch,
                reason,
                handover,
            }
            | Role::PendingOwner {
                epoch,
                reason,
                handover,
            } => Some((Ownership { node, epoch, reason }, handover)),
            Role::Ineligible | Role::Standby | Role::Claimant { .. } => None,
        });
        owners.max_by_key(|(owner, _)| self.rank(owner.node, owner.epoch))
    }

    /// A node acknowledges no claim while it hears an owner, so a peer with a bad link cannot move the address.
    fn support(&mut self, own: Role, context: &Context<'_>) -> Option<Support> {
        let roles = || {
            self.alive(context)
                .map(|(node, record)| (node, record.role))
                .chain([(context.node, own)])
        };
        if let Some((owner, _)) = self.best_owner(roles()) {
            (self.last_owner, self.owned) = (Some((owner, context.now)), Some(context.now));
            let (node, epoch) = (owner.node, owner.epoch);
            return Some(Support {
                node,
                epoch,
                owns: true,
            });
        }
        let claims = roles().filter_map(|(node, role)| match role {
            Role::Claimant { epoch } => Some(Support {
                node,
                epoch,
                owns: false,
            }),
            Role::Ineligible | Role::Standby | Role::Owner { .. } | Role::PendingOwner { .. } => None,
        });
        let best = claims.max_by_key(|claim| self.rank(claim.node, claim.epoch));
        best.filter(|_| context.has_listened)
    }

    /// The members in the order in which they take over. The last owner comes first, so that a restart moves nothing needlessly.
    fn successors(&self) -> Vec<NodeId> {
        let last = self.last_owner.map(|(owner, _)| owner.node).or(self.assignment.owner);
        let mut order = self.assignment.succession();
        order.sort_by_key(|node| (self.assignment.impaired.contains(node), Some(*node) != last));
        order
    }

    fn can_take(&self, node: NodeId, context: &Context<'_>) -> bool {
        let mut alive = self.alive(context);
        alive.any(|(other, record)| other == node && matches!(record.role, Role::Standby | Role::Claimant { .. }))
    }

    fn acquire(&mut self, reason: MoveReason, context: &Context<'_>) {
        let (node, epoch) = (context.node, self.epoch.saturating_add(1));
        self.enter(Phase::Acquiring(Ownership { node, epoch, reason }));
    }

    /// Takes the address if it is this node's turn. Returns the epoch of a claim that waits for a majority.
    fn stand_by(&mut self, context: &Context<'_>, actions: &mut Actions) -> Option<u32> {
        let now = context.now;
        let owner = self.best_owner(self.alive(context).map(|(node, record)| (node, record.role)));
        let defers = self.is_impaired() && self.peers.keys().any(|node| self.can_take(*node, context));
        if owner.is_some() || defers || !self.is_eligible(context) || !context.has_listened {
            self.enter(Phase::Idle);
            // The target of a planned move sees that move only while it has the flows.
            let is_prepared = self.assignment.move_to == Some(context.node);
            let handover = owner.and_then(|(_, handover)| handover);
            let handover = handover.filter(|(_, reason)| is_prepared || *reason != MoveReason::Placement);
            if let Some((_, reason)) = handover.filter(|(to, _)| *to == context.node && self.is_eligible(context)) {
                self.acquire(reason, context);
            }
            return None;
        }
        let sees_owner = |record: &Record| {
            record
                .supports
                .is_some_and(|other| other.owns && other.node != context.node)
        };
        if self.alive(context).any(|(_, record)| sees_owner(record)) {
            self.owned = Some(now);
        }
        let has_quorum = self.acknowledged == now;
        if self.has_hook() && !has_quorum {
            self.orphaned = None;
            return None;
        }
        // Without a quorum a silent member may be alive, so it keeps its turn. So does one that may be impaired too.
        let earlier = self.successors().into_iter().take_while(|node| *node != context.node);
        let earlier = earlier
            .filter(|node| !has_quorum || self.is_impaired() || self.can_take(*node, context))
            .count();
        let delay = STAGGER.saturating_mul(u32::try_from(earlier).unwrap_or(u32::MAX));
        let orphaned = *self.orphaned.get_or_insert(now);
        let is_turn = if has_quorum && is_within(self.owned, OLD_LEASE, now) {
            now >= orphaned + context.interval * delay
        } else if self.has_hook() {
            // As long as the probes would take, so that an earlier node has the time to bind a new address.
            now >= orphaned + context.interval * PROBES.saturating_add(delay)
        } else {
            self.probe(PROBES.saturating_add(delay), has_quorum, context, actions)
        };
        if !is_turn {
            return None;
        }
        let (node, epoch) = (context.node, self.epoch.saturating_add(1));
        let claim = Some(Support {
            node,
            epoch,
            owns: false,
        });
        if !has_quorum || self.has_majority(context, |record| record.supports == claim) {
            // An address with a hook may start from the epoch of an earlier use.
            let knows_no_owner = self.last_owner.is_none() && self.assignment.owner.is_none();
            let reason = if knows_no_owner && self.epoch == self.assignment.epoch {
                MoveReason::Assigned
            } else {
                MoveReason::OwnerLost
            };
            self.acquire(reason, context);
        }
        Some(epoch)
    }

    /// Probes for the address. Returns whether `needed` probes have gone unanswered over a link that works.
    fn probe(&mut self, needed: u32, has_quorum: bool, context: &Context<'_>, actions: &mut Actions) -> bool {
        let now = context.now;
        actions.probe_witness |= !has_quorum && (self.unanswered > 0 || !is_within(context.witness, SLOW_PROBE, now));
        if !has_quorum && !is_within(context.witness, 2 * SLOW_PROBE, now) {
            self.unanswered = 0;
            return false;
        }
        let is_answered = self.unanswered == 0 && self.conflict.is_some();
        if is_within(
            self.probed,
            if is_answered { SLOW_PROBE } else { context.interval },
            now,
        ) {
            return false;
        }
        if self.unanswered >= needed {
            // An answer after the last probe shows that the node has not gone deaf in between.
            return has_quorum || context.witness >= self.probed;
        }
        self.deferred = Some(Deferred::Probe);
        if !has_quorum {
            self.send_deferred(actions, now);
        }
        false
    }

    fn own(&mut self, context: &Context<'_>, actions: &mut Actions) {
        let Phase::Owning {
            tenure,
            since,
            handover,
        } = self.phase
        else {
            return;
        };
        let now = context.now;
        if self.is_outranked(tenure, context) {
            let until = now + LINGER;
            return self.enter(handover.map_or(Phase::Idle, |_| Phase::Lingering { until }));
        }
        let is_alone = self.acknowledged < now;
        let (is_rivalled, handover) = (
            is_alone && !self.has_hook() && self.must_yield(tenure, since, context),
            self.handover(context),
        );
        if !self.installed || is_rivalled || (self.is_withdrawn && handover.is_none()) {
            self.last_owner = None;
            return self.enter(Phase::Idle);
        }
        if self.has_hook() {
            self.call_hook(tenure, context);
        } else {
            self.announce(since, is_alone, context, actions);
        }
        self.phase = Phase::Owning {
            tenure,
            since,
            handover,
        };
    }

    /// The node that should take over now, and why.
    fn handover(&self, context: &Context<'_>) -> Option<(NodeId, MoveReason)> {
        let leaving = (context.leaving.or(self.impaired)).or(self.is_impaired().then_some(MoveReason::Requested));
        let is_placed = !self.assignment.placement.is_empty();
        match (
            self.assignment.move_to.filter(|to| self.can_take(*to, context)),
            leaving,
        ) {
            (Some(to), _) if !is_placed => Some((to, MoveReason::Requested)),
            // The target of a planned move may wait for the flows, and an owner that must leave cannot.
            (_, Some(reason)) => {
                let mut successors = self.successors().into_iter();
                Some((successors.find(|node| self.can_take(*node, context))?, reason))
            }
            (to, None) => to.map(|to| (to, MoveReason::Placement)),
        }
    }
}
