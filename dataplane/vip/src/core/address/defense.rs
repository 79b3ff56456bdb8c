//! How the owner of a Layer 2 address announces it, and when it yields to another host.

use std::time::Duration;

use super::{Address, Conflict, Context, Deferred, MoveReason, OLD_LEASE, Ownership, Phase, SILENCE, SLOW_PROBE};
use crate::core::{Actions, is_within};

/// How long an owner without a majority waits for a rival with a higher MAC address to yield.
const RIVALRY: Duration = Duration::from_millis(700);
/// The shortest time between an owner's probes for a host that has taken the address without announcing it.
const DUPLICATE_PROBE: Duration = Duration::from_secs(5);
/// How often an owner announces an address while it does not hear every member.
const REMINDER: Duration = Duration::from_secs(2);

impl Address {
    /// Whether the node has announced the address, and has not probed for it for a while.
    pub(in crate::core) fn needs_duplicate_probe(&self, now: Duration) -> bool {
        let Phase::Owning { since, .. } = self.phase else {
            return false;
        };
        let repeats_until = since.max(self.contested) + OLD_LEASE;
        self.is_announced() && !is_within(self.probed.max(Some(repeats_until)), DUPLICATE_PROBE, now)
    }

    pub(in crate::core) fn defer_probe(&mut self) {
        self.deferred = Some(Deferred::Probe);
    }

    /// Has an owner repeat its announcements, because some neighbours may have heard another node's.
    pub(in crate::core) fn contest(&mut self, now: Duration) {
        self.contested = now;
    }

    /// Announces and defends an address that the node has owned since `since`.
    pub(super) fn announce(&mut self, since: Duration, is_alone: bool, context: &Context<'_>, actions: &mut Actions) {
        let now = context.now;
        actions.probe_witness |= is_alone && !is_within(context.witness, SLOW_PROBE, now);
        if (is_alone || self.conflict.is_some()) && !is_within(self.probed, SLOW_PROBE, now) {
            actions.probes.push(self.assignment.address);
            self.probed = Some(now);
        }
        // The previous owner's kernel answers until its lease ends, and each of its answers may redirect a client.
        let pause = context.interval * if now < since + SLOW_PROBE { 1 } else { 3 };
        let is_challenged = self
            .conflict
            .is_some_and(|conflict| Some(conflict.last) > self.announced);
        let is_repeating =
            self.announced < Some(since.max(self.contested) + OLD_LEASE) && !is_within(self.announced, pause, now);
        // A member that this node cannot hear may take the address and give it up again, and the neighbours would keep its MAC address.
        // Only the side of a partition that has a leader calls them back.
        let is_unheard = |member: &_| *member != context.node && self.alive(context).all(|(node, _)| node != *member);
        let is_reminding = context.has_leader
            && !is_within(self.announced, REMINDER, now)
            && self.assignment.order.iter().any(is_unheard);
        if is_repeating || is_reminding || (is_challenged && !is_within(self.announced, context.interval, now)) {
            self.deferred = Some(Deferred::Announcement);
            if self.announced.is_none() {
                self.send_deferred(actions, now);
            }
        }
    }

    /// An owner without a majority yields to any host that answers, and when it is isolated. Of two such owners the one with the
    /// higher MAC address yields first, so that one is left.
    pub(super) fn must_yield(&self, tenure: Ownership, since: Duration, context: &Context<'_>) -> bool {
        let is_isolated = context.now >= self.acknowledged.max(context.witness.unwrap_or_default()) + SILENCE;
        let loses = |rival: Conflict| rival.mac < context.mac || rival.last >= rival.first + RIVALRY;
        // After a handover the previous owner lingers, and would let go even if this node yielded. A real rival answers the next probe.
        let is_planned_move = !matches!(tenure.reason, MoveReason::Assigned | MoveReason::OwnerLost);
        let rival = self
            .conflict
            .filter(|rival| !is_planned_move || rival.last >= since + SLOW_PROBE);
        is_isolated || rival.is_some_and(loses)
    }
}
