//! Publishes a worker's flows in the [table of replicas](crate::state::flows::replicas), and follows those of other nodes.

use std::sync::Arc;
use std::time::Duration;

use guideway_plan::flow::FlowKey;
use guideway_plan::node::Protocol;
use guideway_plan::plan::{Choice, KeyKind, Why};

use super::Flows;
use crate::core::close_reason::CloseReason;
use crate::core::flow::{Event, State};
use crate::core::flow_id::FlowId;
use crate::core::selection::Attempt;
use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::listener::Selection;
use crate::state::Shared;
use crate::state::flows::replicas::{Replica, Slot};
use crate::udp::listener_socket::UdpListenerState;
use crate::udp::record::Record;
use crate::udp::state::UdpState;

/// Slots published in one round.
const SWEEP: u32 = 256;

/// Publishes the flows that opened before replication was enabled. A node without peers does not pay for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Publication {
    #[default]
    Disabled,
    /// Continues at this slot.
    Running(u32),
    Done,
}

impl Publication {
    pub(super) fn advance(&mut self, state: &UdpState) {
        let start = match *self {
            Publication::Disabled if state.shared.replicas.is_enabled() => 0,
            Publication::Running(start) => start,
            Publication::Disabled | Publication::Done => return,
        };
        let slots = state.records.slots();
        let end = slots.min(start.saturating_add(SWEEP));
        for key in (start..end).filter_map(|index| state.records.key(index)) {
            if let Some(record) = state.records.get(key) {
                record.publish(&state.shared, state.worker_index, key);
            }
        }
        *self = if end < slots {
            Publication::Running(end)
        } else {
            Publication::Done
        };
    }

    pub(super) fn is_running(self) -> bool {
        matches!(self, Publication::Running(_))
    }
}

impl Flows {
    /// Marks for reselection the flows whose clients have since reached another endpoint through another node.
    #[inline]
    pub(super) fn retire_superseded(&mut self) {
        let Some(superseded) = self.state.shared.replicas.take_superseded(self.state.worker_index) else {
            return;
        };
        for (key, selected) in superseded {
            if let Some(record) = self
                .state
                .records
                .get_mut(key)
                .filter(|record| record.flow.heard() < selected)
            {
                let pinned = record.pinned();
                record.flow.on(Event::Removed, self.state.clock.now());
                record.refresh_pin(pinned, &self.state.shared);
                record.withdraw(&self.state.shared, self.state.worker_index, key);
            }
        }
    }
}

impl Record {
    /// The settings in its replica: the idle timeout, and whether it is a QUIC flow. `None` if it needs no replica, as when
    /// each datagram or request is balanced by itself.
    pub(super) fn replicated_settings(&self, shared: &Shared) -> Option<(Duration, bool)> {
        let is_stateless = self.id.is_split() || self.flow.has_reply_limit();
        let is_needed = self.quic.is_some() || (!is_stateless && shared.replicas.is_enabled());
        is_needed.then(|| (self.flow.idle_timeout(), self.quic.is_some()))
    }

    /// Adds or updates its replica.
    pub(super) fn publish(&self, shared: &Shared, worker: usize, key: Key) {
        self.publish_selected_at(shared, worker, key, self.opened);
    }

    /// [`Record::publish`], for a flow whose endpoint was confirmed later.
    pub(super) fn publish_selected_at(&self, shared: &Shared, worker: usize, key: Key, selected: Micros) {
        let (Some((idle, _)), Some(pool)) = (self.replicated_settings(shared), self.listener_state.base.pool()) else {
            return;
        };
        if self.flow.state() == State::Removed {
            return;
        }
        let replica = Replica {
            pool: pool.number,
            endpoint: self.endpoint.address,
            selected,
            idle_seconds: u32::try_from(idle.as_millis().div_ceil(1000)).unwrap_or(u32::MAX),
            quic: self.quic.as_ref().map(|quic| Arc::new(quic.state.clone())),
        };
        shared
            .replicas
            .publish(flow_key(self.id), Slot::new(worker, key), replica);
    }

    /// Updates or removes its replica after a change of its settings.
    pub(super) fn republish(&self, shared: &Shared, worker: usize, key: Key) {
        match self.replicated_settings(shared) {
            Some(_) => self.publish(shared, worker, key),
            None => shared.replicas.withdraw(flow_key(self.id), Slot::new(worker, key)),
        }
    }

    pub(super) fn withdraw(&self, shared: &Shared, worker: usize, key: Key) {
        if self.replicated_settings(shared).is_some() {
            shared.replicas.withdraw(flow_key(self.id), Slot::new(worker, key));
        }
    }

    /// The endpoint that another node has selected for this flow since it opened here.
    pub(super) fn later_choice(&self, shared: &Shared) -> Option<Choice> {
        let choice = self
            .listener_state
            .replicated_choice(self.id, Some(self.opened), shared);
        choice.filter(|_| self.quic.is_none())
    }
}

impl UdpListenerState {
    /// The endpoint that another node has last selected for a flow, if that was `after` a time and it still takes the flow.
    pub(super) fn replicated_choice(&self, id: FlowId, after: Option<Micros>, shared: &Shared) -> Option<Choice> {
        let (number, replicas) = (self.base.pool()?.number, shared.replicas.of_flow(flow_key(id)));
        let latest = replicas.iter().find(|replica| replica.pool == number);
        self.choice_of(latest.filter(|replica| Some(replica.selected) > after)?, Why::Replica)
    }

    /// A replica's endpoint, by the same rule as a pin's.
    pub(super) fn choice_of(&self, replica: &Replica, why: Why) -> Option<Choice> {
        let choice = self
            .base
            .pool()?
            .choose(KeyKind::Flow, 0, Some(replica.endpoint))
            .ok()?;
        (choice.why == Why::Pin).then_some(Choice { why, ..choice })
    }
}

/// Replaces the ordinary selection with the endpoint that a flow is known to have. A replica that only confirms it does not
/// change the reason.
pub(super) fn overridden(
    first: Result<Selection, CloseReason>,
    known: Option<Choice>,
) -> Result<Selection, CloseReason> {
    let Some(known) = known else { return first };
    let attempt = Attempt::first(known);
    Ok(match first {
        Ok(first) if first.attempt.entry == known.entry && known.why == Why::Replica => first,
        Ok(first) => Selection { attempt, ..first },
        Err(_) => Selection::new(attempt),
    })
}

/// The key of a flow through any node. It lacks the node's address.
pub(super) fn flow_key(id: FlowId) -> FlowKey {
    FlowKey::five_tuple(Protocol::Udp, id.dialled().port(), id.client())
}
