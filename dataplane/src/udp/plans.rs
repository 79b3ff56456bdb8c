//! Applies plan changes and shutdown to UDP listeners and flows.

use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;

use guideway_plan::node::SocketKey;

use super::Flows;
use crate::core::close_reason::CloseReason;
use crate::core::flow::{Event, Step};
use crate::core::plan_change::{PlanChange, service};
use crate::core::slab::Key;
use crate::io::sockets;
use crate::io::uring::reactor::Reactor;
use crate::udp::listener_socket::ListenerSocket;
use crate::udp::send_queue::SendQueue;

/// Flows refreshed per round after a plan change.
const SWEEP: u32 = 256;

impl Flows {
    /// Updates the listener sockets to a new plan, and closes removed ones. Flows are refreshed on their next datagram,
    /// or by an incremental sweep.
    pub(crate) fn adopt(&mut self, ring: &mut Option<Reactor>, change: &PlanChange) {
        let plan = &change.plan;
        self.state.stats.flush();
        self.state.stats.generation = u32::try_from(plan.generation).unwrap_or(u32::MAX);
        let mut changed = false;
        for index in 0..self.state.listeners.slots() {
            let Some(key) = self.state.listeners.key(index) else {
                continue;
            };
            let Some(listener) = self.state.listeners.get_mut(key) else {
                continue;
            };
            if !change.touches(listener.key) {
                continue;
            }
            match service(plan, listener.key).filter(|_| !change.closes(listener.key)) {
                Some(service) => {
                    let (listener_state, quic_port) =
                        ListenerSocket::routing(&self.state.shared, listener.key, service, plan.seed, Some(listener));
                    changed |= !Rc::ptr_eq(&listener_state, &listener.listener_state)
                        || quic_port.as_ref().map(Rc::as_ptr) != listener.quic_port.as_ref().map(Rc::as_ptr);
                    (listener.listener_state, listener.quic_port) = (listener_state, quic_port);
                    listener.update_fragmentation();
                }
                None => {
                    changed = true;
                    self.driver.disarm_listener(&mut self.state, ring, key);
                    drop(self.state.listeners.remove(key));
                }
            }
        }
        self.plan = Some(Arc::clone(plan));
        if changed {
            self.sweep = (!self.state.records.is_empty()).then_some(0);
        }
    }

    /// Starts receiving on a listener's sockets.
    pub(crate) fn listen(&mut self, ring: &mut Option<Reactor>, key: SocketKey, sockets: Vec<OwnedFd>) {
        let Some(plan) = &self.plan else { return };
        let Some(service) = service(plan, key) else { return };
        let (listener_state, quic_port) = ListenerSocket::routing(&self.state.shared, key, service, plan.seed, None);
        for socket in sockets {
            let address = sockets::local_address(&socket);
            let listener = ListenerSocket {
                key,
                address,
                send_queue: SendQueue::of(&socket),
                socket,
                listener_state: Rc::clone(&listener_state),
                quic_port: quic_port.clone(),
                is_active: false,
            };
            listener.update_fragmentation();
            let listener = self.state.listeners.insert(listener);
            self.driver.register_listener(&mut self.state, ring, listener);
        }
    }

    /// Stops opening flows. Existing flows continue.
    pub(crate) fn quiesce(&mut self) {
        self.quiescing = true;
    }

    /// Closes all flows and listener sockets.
    pub(crate) fn finish(&mut self, ring: &mut Option<Reactor>) {
        self.sender.send_replies(&mut self.state, &mut self.driver, ring);
        for index in 0..self.state.records.slots() {
            if let Some(key) = self.state.records.key(index) {
                self.close(ring, key, CloseReason::NodeShutdown);
            }
        }
        self.driver.shut_down(&mut self.state, ring);
        self.state.listeners = Default::default();
        self.state.stats.flush();
    }

    /// Refreshes the next slice of flows after a plan change.
    pub(super) fn sweep(&mut self, ring: &mut Option<Reactor>) {
        let Some(start) = self.sweep else { return };
        let slots = self.state.records.slots();
        let end = slots.min(start.saturating_add(SWEEP));
        for index in start..end {
            let Some(key) = self.state.records.key(index) else {
                continue;
            };
            let Some(record) = self.state.records.get(key) else {
                continue;
            };
            if !self.state.is_current(record) {
                self.refresh(ring, key, record.listener);
            }
        }
        self.sweep = (end < slots).then_some(end);
    }

    /// Updates a flow to the current state of the listener socket `received_on`; returns `false` if that closed the
    /// flow.
    pub(super) fn refresh(&mut self, ring: &mut Option<Reactor>, key: Key, received_on: Key) -> bool {
        let now = self.state.clock.now();
        let Some(record) = self.state.records.get_mut(key) else {
            return false;
        };
        let listener = self
            .state
            .listeners
            .get(record.listener)
            .filter(|_| record.listener == received_on);
        let listener_state = listener
            .and_then(|listener| record.route_on(listener, &self.state.shared))
            .filter(|listener_state| listener_state.succeeds(&record.listener_state));
        let Some((listener, listener_state)) = listener.zip(listener_state) else {
            if let Step::Close(reason) = record.flow.on(Event::Unserved, now) {
                self.close(ring, key, reason);
            }
            return false;
        };
        let (pinned, replicated) = (record.pinned(), record.replicated_settings(&self.state.shared));
        // Under both plans: either may be the one in which a drain's deadline has passed.
        record.retire_if_stale(&self.state.shared, now);
        if !record.update_listener(&listener_state, &self.state.shared, now) {
            self.close(ring, key, CloseReason::AclDenied);
            return false;
        }
        record.update_quic(listener);
        record.retire_if_stale(&self.state.shared, now);
        let mut deadline = None;
        match listener_state.serving(record.endpoint.address) {
            Some(entry) => {
                // After a redispatch, the first attempt's index is meaningless in the new pool.
                record.attempt.first = if record.attempt.number == 1 { entry } else { u16::MAX };
                record.attempt.entry = entry;
                if record
                    .flow
                    .set_settings(listener_state.flow_settings(entry, &self.state.shared))
                {
                    deadline = Some(record.next_deadline(now));
                }
            }
            None => {
                record.flow.on(Event::Removed, now);
            }
        }
        record.refresh_pin(pinned, &self.state.shared);
        if record.replicated_settings(&self.state.shared) != replicated {
            record.republish(&self.state.shared, self.state.worker_index, key);
        }
        if let Some(deadline) = deadline {
            self.state.records.rearm(key, deadline);
        }
        true
    }
}
