//! Ownership of Layer 2 addresses on one network segment, as one node decides it.
//!
//! Every node broadcasts a [`Heartbeat`] with its role for each address and the owner or claim that it supports. A peer counts as
//! alive only while its heartbeats echo a recent one of ours, so a one-way link and a replayed heartbeat both count as silence.
//! `address.rs` has the rules for one address; this file keeps what all addresses of the segment share.
//!
//! The addresses with a hook form one more segment, whose heartbeats are routed. `hook.rs` schedules the owner's calls.

mod address;
mod heartbeat;
mod hook;
mod pacer;
mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use guideway_plan::floating::{AddressReport, Assignment, MoveReason, Yield};
use guideway_plan::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};

use self::address::{Address, Context, SILENCE};
pub use self::heartbeat::{Echo, Heartbeat, Record, Role, Support};
pub use self::hook::{HookCall, HookTiming};
use self::pacer::Pacer;
pub(crate) use self::snapshot::Snapshot;

/// An Ethernet address.
pub type Mac = [u8; 6];

/// The lifetime of an address on an interface. The kernel removes one that is not renewed within it.
pub const LEASE: Duration = Duration::from_secs(2);

/// How often a lease is renewed.
pub const RENEWAL: Duration = Duration::from_millis(500);

/// How long a node may apply nothing while its peers are ahead of it in the log, before it gives up its addresses. Far longer than
/// a slow disk stalls.
pub const STALL: Duration = Duration::from_secs(15);

/// How long a peer must have a leader that this node lacks, before the node gives up its addresses. Nodes notice the loss and the
/// return of a leader up to a second apart.
const LEADER_LAG: Duration = Duration::from_secs(2);

/// How long a member is silent before that is reported.
const UNHEARD: Duration = Duration::from_secs(3);

/// The cluster's members, and this node's progress in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// Every member.
    pub members: BTreeSet<NodeId>,
    /// The Raft voters. A majority of them acknowledges a claim.
    pub voters: BTreeSet<NodeId>,
    /// The log index that this node has applied.
    pub applied: u64,
    /// Whether a leader has confirmed, since this start, that the node has caught up.
    pub caught_up: bool,
    /// Why the node gives up its addresses, if it does.
    pub leaving: Option<MoveReason>,
}

impl Membership {
    pub(crate) fn without(&self, nodes: &BTreeSet<NodeId>) -> Membership {
        Membership {
            members: &self.members - nodes,
            voters: &self.voters - nodes,
            ..*self
        }
    }
}

/// The packets to send after a [`Segment::step`].
#[derive(Debug, Default)]
pub struct Actions {
    /// To broadcast.
    pub heartbeat: Option<Heartbeat>,
    /// Addresses to ask for by ARP or NDP. The answers go to [`Segment::heard`].
    pub probes: Vec<IpAddr>,
    /// Addresses to announce by gratuitous ARP or unsolicited NA.
    pub announcements: Vec<IpAddr>,
    /// Whether to ask some other host for an answer, which goes to [`Segment::witnessed`].
    pub probe_witness: bool,
}

/// The latest that was heard from a peer.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Peer {
    echo: Echo,
    /// When a heartbeat last arrived that echoed a recent one of ours.
    answered: Option<Duration>,
    applied: Option<u64>,
    #[serde(skip)]
    has_leader: bool,
}

/// One node on one segment, for one address family. Times are readings of a monotonic clock.
#[derive(Debug)]
pub struct Segment {
    node: NodeId,
    incarnation: Incarnation,
    mac: Mac,
    interval: Duration,
    membership: Membership,
    addresses: BTreeMap<IpAddr, Address>,
    peers: BTreeMap<NodeId, Peer>,
    started: Duration,
    stepped: Duration,
    /// Until then the node has not listened long enough to tell that a peer is silent.
    listening_until: Duration,
    /// Until then another node may have taken over unnoticed.
    doubting_until: Duration,
    /// Since when peers have been ahead in the log while this node has applied nothing.
    stalled: Option<Duration>,
    is_leader_lost: bool,
    /// Since when a peer has had a leader while this node has had none.
    cut_off: Option<Duration>,
    /// When another host last answered.
    witness: Option<Duration>,
    witness_probed: Option<Duration>,
    duplicate_probed: Option<Duration>,
    sent: Option<(Duration, Vec<Record>)>,
    pacer: Pacer,
    hook_timing: HookTiming,
}

impl Segment {
    /// A node that has just got a working link, with this MAC address and heartbeat interval.
    pub fn new((node, incarnation): (NodeId, Incarnation), mac: Mac, interval: Duration, now: Duration) -> Segment {
        Segment {
            node,
            incarnation,
            mac,
            interval,
            membership: Membership::default(),
            addresses: BTreeMap::new(),
            peers: BTreeMap::new(),
            started: now,
            stepped: now,
            listening_until: now + timeout(interval),
            doubting_until: now,
            stalled: None,
            is_leader_lost: false,
            cut_off: None,
            witness: None,
            witness_probed: None,
            duplicate_probed: None,
            sent: None,
            pacer: Pacer::default(),
            hook_timing: HookTiming::default(),
        }
    }

    /// Takes the node's latest view of the cluster.
    pub fn set_membership(&mut self, membership: &Membership) {
        if membership.applied > self.membership.applied {
            self.stalled = None;
        }
        self.peers.retain(|node, _| membership.members.contains(node));
        self.membership.clone_from(membership);
    }

    pub(crate) fn set_leader_lost(&mut self, is_lost: bool) {
        self.is_leader_lost = is_lost;
    }

    /// Whether the node leaves its addresses to a peer because only that has a leader, as of the last step.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.cut_off.is_some_and(|since| self.stepped >= since + LEADER_LAG)
    }

    /// The peers with which heartbeats pass in both directions, as of the last step.
    pub fn heard_peers(&self) -> impl Iterator<Item = NodeId> {
        self.live_peers(self.stepped).map(|peer| peer.echo.node)
    }

    /// The heard peers that have a leader and take addresses.
    pub fn current_peers(&self) -> impl Iterator<Item = NodeId> {
        let peers = self.live_peers(self.stepped);
        (peers.filter(|peer| peer.has_leader && peer.applied.is_some())).map(|peer| peer.echo.node)
    }

    /// Whether the node has applied nothing for [`STALL`] while a peer is ahead, as of the last step.
    pub fn is_stalled(&self) -> bool {
        self.stalled.is_some_and(|since| self.stepped >= since + STALL)
    }

    /// Whether neither a peer nor another host has answered lately, as of the last step.
    pub fn is_isolated(&self) -> bool {
        !is_within(self.witness, SILENCE, self.stepped)
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses.keys().copied()
    }

    pub(crate) fn has_addresses(&self) -> bool {
        !self.addresses.is_empty()
    }

    /// Replaces the addresses of this segment, each with whether the node is able to serve it.
    pub fn set_addresses(&mut self, addresses: impl IntoIterator<Item = (Assignment, bool)>) {
        let mut before = std::mem::take(&mut self.addresses);
        for (assignment, able) in addresses {
            let ip = assignment.address;
            let mut address = before.remove(&ip).unwrap_or_else(|| Address::new(assignment.clone()));
            address.configure(assignment, able);
            self.addresses.insert(ip, address);
        }
    }

    /// Takes an authenticated heartbeat, or one datagram of it.
    pub fn receive(&mut self, heartbeat: &Heartbeat, now: Duration) {
        self.receive_with_leader(heartbeat, false, now);
    }

    /// [`Segment::receive`], with whether the sender has a leader.
    pub fn receive_with_leader(&mut self, heartbeat: &Heartbeat, has_leader: bool, now: Duration) {
        let sender = heartbeat.sender;
        if sender.node == self.node || !self.membership.members.contains(&sender.node) {
            return;
        }
        let timeout = timeout(self.interval);
        let is_mutual = heartbeat.echoes.iter().any(|echo| {
            (echo.node, echo.incarnation) == (self.node, self.incarnation)
                && now.saturating_sub(Duration::from_micros(echo.sent_us)) <= timeout + self.interval
        });
        let peer = self.peers.entry(sender.node).or_insert(Peer {
            echo: sender,
            answered: None,
            applied: None,
            has_leader: false,
        });
        if sender.incarnation == peer.echo.incarnation {
            peer.echo.sent_us = peer.echo.sent_us.max(sender.sent_us);
        } else if is_mutual || !is_within(peer.answered, timeout, now) {
            peer.echo = sender;
        } else {
            // A replay from an earlier start must not displace the running one.
            return;
        }
        if is_mutual {
            // While it was out of reach, it may have owned any address.
            if peer.answered.is_some() && !is_within(peer.answered, timeout, now) {
                self.addresses.values_mut().for_each(|address| address.contest(now));
            }
            (peer.answered, peer.applied, peer.has_leader) = (Some(now), heartbeat.applied, has_leader);
            self.witness = Some(now);
        }
        for record in &heartbeat.records {
            if let Some(address) = self.addresses.get_mut(&record.address) {
                address.receive(sender, record, is_mutual, now);
            }
        }
    }

    /// Another host has used an address as its own in ARP or NDP.
    pub fn heard(&mut self, address: IpAddr, mac: Mac, now: Duration) {
        if let Some(address) = self.addresses.get_mut(&address) {
            address.heard(mac, now);
        }
    }

    /// Whether this is one of the segment's floating addresses.
    pub fn has_address(&self, address: IpAddr) -> bool {
        self.addresses.contains_key(&address)
    }

    /// Another host has answered this node, so the link works in both directions.
    pub fn witnessed(&mut self, now: Duration) {
        self.witness = Some(now);
    }

    /// The addresses of [`Segment::leases`] that are on the interface.
    pub fn set_installed(&mut self, installed: impl Fn(IpAddr) -> bool) {
        for (ip, address) in &mut self.addresses {
            address.set_installed(installed(*ip));
        }
    }

    /// Replaces the addresses that the node yields, each with the reason of the move, and whether it does so even without a standby.
    pub fn set_yields(&mut self, yields: &BTreeMap<IpAddr, Yield>) {
        for (ip, address) in &mut self.addresses {
            let yielded = yields.get(ip);
            address.set_impaired(yielded.map(|one| one.reason), yielded.is_some_and(|one| one.is_firm));
        }
    }

    /// Replaces the default timing of hooks.
    pub fn set_hook_timing(&mut self, timing: HookTiming) {
        self.hook_timing = timing;
    }

    /// The hook calls that should be running, as of the last step. One that is no longer listed must be cancelled.
    pub fn hook_calls(&self) -> impl Iterator<Item = (IpAddr, HookCall)> {
        (self.addresses.iter()).filter_map(|(ip, address)| Some((*ip, address.hook_call()?)))
    }

    /// Takes the result of one of [`Segment::hook_calls`].
    pub fn finish_hook(&mut self, address: IpAddr, call: &HookCall, result: Result<(), String>, now: Duration) {
        if let Some(address) = self.addresses.get_mut(&address) {
            address.finish_hook(call, result, self.hook_timing, now);
        }
    }

    /// The longest time until the next [`Segment::step`].
    pub fn tick(&self) -> Duration {
        self.interval / 5
    }

    /// Decides. Call it after every input, and at least once per [`Segment::tick`].
    pub fn step(&mut self, now: Duration) -> Actions {
        self.notice_pause(now, |_| false);
        let leaving = self.leaving(now);
        let context = Context {
            node: self.node,
            mac: self.mac,
            now,
            interval: self.interval,
            timeout: timeout(self.interval),
            voters: &self.membership.voters,
            leaving,
            has_listened: now >= self.listening_until,
            has_leader: !self.is_leader_lost,
            witness: self.witness,
            hook_timing: self.hook_timing,
        };
        let mut actions = Actions::default();
        let addresses = self.addresses.values_mut();
        let records: Vec<Record> = addresses.map(|address| address.step(&context, &mut actions)).collect();
        actions.probe_witness &= !is_within(self.witness_probed, self.interval, now);
        if actions.probe_witness {
            self.witness_probed = Some(now);
        }
        self.send_deferrable(&mut actions, now);
        // A change goes out at once: claims, acknowledgements and handovers then take a round trip, not an interval.
        let is_due =
            |(at, sent): &(Duration, Vec<Record>)| now >= *at + self.interval || (now > *at && *sent != records);
        if self.sent.as_ref().is_none_or(is_due) {
            actions.heartbeat = Some(Heartbeat {
                sender: Echo {
                    node: self.node,
                    incarnation: self.incarnation,
                    sent_us: u64::try_from(now.as_micros()).unwrap_or(u64::MAX),
                },
                applied: leaving.is_none().then_some(self.membership.applied),
                echoes: self.peers.values().map(|peer| peer.echo).collect(),
                records: records.clone(),
            });
            self.sent = Some((now, records));
        }
        actions
    }

    /// Adds the repeats and probes that the ARP rate limit allows, the longest-waiting first.
    fn send_deferrable(&mut self, actions: &mut Actions, now: Duration) {
        let is_arp = self.addresses.keys().next().is_some_and(IpAddr::is_ipv4);
        self.pacer.count(
            actions.announcements.len() + actions.probes.len() + usize::from(actions.probe_witness),
            now,
        );
        self.probe_for_duplicate(now);
        let unowned = self
            .addresses
            .values()
            .filter(|address| !address.is_announced())
            .count();
        let mut waiting: Vec<&mut Address> = self
            .addresses
            .values_mut()
            .filter(|address| address.has_deferred())
            .collect();
        if is_arp {
            waiting.sort_by_key(|address| address.last_packet());
            waiting.truncate(self.pacer.allowance(waiting.len(), unowned, now));
        }
        self.pacer.count(waiting.len(), now);
        waiting
            .into_iter()
            .for_each(|address| address.send_deferred(actions, now));
    }

    /// Probes one address a second, when nothing else waits.
    fn probe_for_duplicate(&mut self, now: Duration) {
        if is_within(self.duplicate_probed, Duration::from_secs(1), now)
            || self.addresses.values().any(Address::has_deferred)
        {
            return;
        }
        let due = (self.addresses.values_mut()).filter(|address| address.needs_duplicate_probe(now));
        if let Some(address) = due.min_by_key(|address| address.last_packet()) {
            address.defer_probe();
            self.duplicate_probed = Some(now);
        }
    }

    /// The addresses that belong on the interface.
    pub fn leases(&self) -> impl Iterator<Item = IpAddr> {
        let addresses = self.addresses.iter();
        addresses.filter(|(_, address)| address.is_leased()).map(|(ip, _)| *ip)
    }

    /// Until when [`Segment::leases`] may be added or renewed without another step. A process that resumes after a freeze must
    /// first find out whether it still owns them.
    pub fn renewable_until(&self) -> Option<Duration> {
        (self.stepped >= self.doubting_until).then(|| self.stepped + timeout(self.interval))
    }

    /// Whether the node is leaving and still has an address that a peer could take.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.addresses
            .values()
            .any(|address| address.is_handing_over(self.stepped))
    }

    /// The owner and problem of each address, in this node's view.
    pub fn reports(&self) -> impl Iterator<Item = (IpAddr, AddressReport)> {
        let now = self.stepped;
        let is_unheard = |node: &&NodeId| {
            let answered = self.peers.get(node).and_then(|peer| peer.answered);
            **node != self.node && now >= answered.unwrap_or(self.started) + UNHEARD
        };
        let unheard: Vec<NodeId> = self.membership.members.iter().filter(is_unheard).copied().collect();
        (self.addresses.iter()).map(move |(ip, address)| (*ip, address.report(unheard.clone(), now)))
    }

    /// For each address that this node owns, how long it had no owner before, if that is known.
    pub(crate) fn unserved(&self) -> impl Iterator<Item = (IpAddr, Duration)> {
        (self.addresses.iter()).filter_map(|(ip, address)| Some((*ip, address.unserved()?)))
    }

    /// Silence during this node's own pause says nothing about its peers. Leases expire, except those that another process renewed.
    fn notice_pause(&mut self, now: Duration, was_renewed: impl Fn(IpAddr) -> bool) {
        let (pause, timeout) = (now.saturating_sub(self.stepped), timeout(self.interval));
        self.stepped = now;
        if pause > 2 * self.interval {
            self.listening_until = now + timeout;
        }
        if pause > timeout {
            self.doubting_until = now + timeout;
        }
        if pause >= LEASE - RENEWAL {
            let expired = self.addresses.iter_mut().filter(|(ip, _)| !was_renewed(**ip));
            expired.for_each(|(_, address)| address.expire());
        }
    }

    fn live_peers(&self, now: Duration) -> impl Iterator<Item = &Peer> {
        let timeout = timeout(self.interval);
        (self.peers.values()).filter(move |peer| is_within(peer.answered, timeout, now))
    }

    /// Why the node should own nothing.
    fn leaving(&mut self, now: Duration) -> Option<MoveReason> {
        let has_better_peer = self.current_peers().next().is_some();
        self.cut_off = (self.is_leader_lost && has_better_peer).then(|| self.cut_off.unwrap_or(now));
        let is_behind = (self.live_peers(now)).any(|peer| peer.applied > Some(self.membership.applied));
        self.stalled = is_behind.then(|| self.stalled.unwrap_or(now));
        let is_stale = self.is_stalled() || (is_behind && !self.membership.caught_up);
        (self.membership.leaving).or((is_stale || self.is_cut_off()).then_some(MoveReason::OwnerBehind))
    }
}

/// Three missed heartbeats, and half an interval for the third to be late.
fn timeout(interval: Duration) -> Duration {
    interval * 7 / 2
}

fn is_within(time: Option<Duration>, span: Duration, now: Duration) -> bool {
    time.is_some_and(|time| now < time + span)
}
