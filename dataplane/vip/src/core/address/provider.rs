//! The rules that differ for an address that a hosting provider routes (`announce: Hook`).
//!
//! Nothing can be probed, so only a majority elects an owner. The provider sends the traffic to one node, so it is harmless when two have
//! the address: an owner without a majority keeps it, and a previous owner retains it until a later owner's hook has succeeded.

use std::time::Duration;

use guideway_plan::NodeId;
use guideway_plan::floating::{AddressProblem, HookReport, Ownership, ProblemKind};

use super::{Address, Context, OWNER_MEMORY, Phase};
use crate::core::heartbeat::{Record, Role, Support};
use crate::core::hook::{Hook, HookCall, HookTiming};
use crate::core::is_within;

/// How long a previous owner retains the address after the hook's success, for packets that are on their way.
const RELEASE_DELAY: Duration = Duration::from_secs(1);

const MAX_HOLD_DOWN_DOUBLINGS: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct Provider {
    /// While the node is the owner.
    pub(super) hook: Option<Hook>,
    pub(super) is_retained: bool,
    /// Since when a later owner reports a success.
    superseded: Option<Duration>,
    /// Until then the node is impaired, because its hook kept failing.
    pub(super) hold_down: Option<Duration>,
    /// The hold-downs since any node's last success. Each is twice as long as the one before.
    hold_downs: u32,
}

impl Provider {
    pub(super) fn problem(&self) -> Option<AddressProblem> {
        self.hold_down.map(|_| AddressProblem {
            kind: ProblemKind::HookFailed,
            message: "the hook kept failing, so the node takes the address only if no other can; see the node's log"
                .to_owned(),
        })
    }

    pub(super) fn report(&self) -> Option<HookReport> {
        self.hook.as_ref().map(|hook| hook.report().clone())
    }

    /// Whether the node is the owner and has had no success yet.
    pub(super) fn is_pending(&self) -> bool {
        self.hook.as_ref().is_some_and(|hook| !hook.report().routed)
    }
}

impl Address {
    pub(in crate::core) fn hook_call(&self) -> Option<HookCall> {
        let Phase::Owning { tenure, .. } = self.phase else {
            return None;
        };
        Some(HookCall {
            started: self.provider.hook.as_ref()?.running()?,
            hook: self.assignment.hook.clone()?,
            epoch: tenure.epoch,
        })
    }

    pub(in crate::core) fn finish_hook(
        &mut self,
        call: &HookCall,
        result: Result<(), String>,
        timing: HookTiming,
        now: Duration,
    ) {
        if let Some(hook) = &mut self.provider.hook {
            hook.finish(call.started, result, timing, now);
        }
    }

    /// Whether the node retains the address for an owner that is still calling its hook.
    pub(super) fn awaits_provider(&self, now: Duration) -> bool {
        self.provider.is_retained && is_within(self.owned, OWNER_MEMORY, now)
    }

    pub(super) fn has_hook(&self) -> bool {
        self.assignment.hook.is_some()
    }

    pub(super) fn call_hook(&mut self, tenure: Ownership, context: &Context<'_>) {
        let own = Some(Support {
            node: tenure.node,
            epoch: tenure.epoch,
            owns: true,
        });
        let has_majority = self.has_majority(context, |record| record.supports == own);
        let (provider, now) = (&mut self.provider, context.now);
        let hook = (provider.hook).get_or_insert_with(|| {
            let mut hook = Hook::new(HookReport::default(), now);
            hook.follows_yield = provider.hold_downs > 0;
            hook
        });
        hook.step(has_majority, now);
        provider.is_retained = false;
        if hook.report().routed {
            (provider.hold_down, provider.hold_downs) = (None, 0);
        } else if hook.should_yield(context.hook_timing, now) {
            provider.hold_downs =
                (provider.hold_downs + u32::from(provider.hold_down.is_none())).min(MAX_HOLD_DOWN_DOUBLINGS);
            provider.hold_down = Some(now + context.hook_timing.timeout * (1 << provider.hold_downs));
        }
    }

    /// Ends the retention and the hold-down when their time has come.
    pub(super) fn expire_provider_timers(&mut self, context: &Context<'_>) {
        let has_succeeded = |record: &Record| matches!(record.role, Role::Owner { epoch, .. } if epoch >= self.epoch);
        let is_waiting = self.provider.is_retained || self.provider.hold_downs > 0;
        let is_routed = is_waiting && self.alive(context).any(|(_, record)| has_succeeded(record));
        let is_superseded = self.provider.is_retained && is_routed;
        let (provider, now) = (&mut self.provider, context.now);
        provider.hold_downs *= u32::from(!is_routed);
        provider.superseded = is_superseded.then(|| provider.superseded.unwrap_or(now));
        provider.is_retained &= provider.superseded.is_none_or(|since| now < since + RELEASE_DELAY);
        provider.hold_down.take_if(|until| now >= *until);
    }

    /// Replaces support for an outdated epoch with a rejection, so that the epochs of hook calls never go down.
    pub(super) fn reject_outdated(&self, support: Support, node: NodeId) -> Support {
        let is_outdated = support.epoch < self.epoch || (support.epoch == self.epoch && !support.owns);
        if !self.has_hook() || !is_outdated || support.node == node {
            return support;
        }
        Support {
            node,
            epoch: self.epoch,
            owns: false,
        }
    }

    /// Learns of an owner that this node has missed, from a rejection or a claim.
    pub(super) fn learn_epoch(&mut self, from: NodeId, record: &Record) {
        let rejection = record.supports.filter(|support| support.node == from);
        let known = match record.role {
            Role::Claimant { epoch } => epoch.saturating_sub(1),
            Role::Ineligible | Role::Standby | Role::Owner { .. } | Role::PendingOwner { .. } => {
                rejection.map_or(0, |support| support.epoch)
            }
        };
        self.epoch = self.epoch.max(known);
    }
}
