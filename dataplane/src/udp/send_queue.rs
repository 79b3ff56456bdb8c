//! Keeps clients that are switched off from filling a listener socket's send buffer, which all of its clients share.
//!
//! The kernel queues replies to an on-link client for three seconds while ARP or NDP is unanswered, and charges them to
//! the socket. While a quarter of the buffer is in use, replies to such clients are dropped here, so that the rest
//! stays free for the others.

use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::net::sockopt;

use crate::core::drops::DropReason;
use crate::core::time::Micros;
use crate::io::neighbors::Unresolved;
use crate::io::{send_batch, udp_socket};
use crate::udp::outbox::Outbox;
use crate::udp::state::UdpState;

/// Roughly what the kernel charges for a datagram beside its payload.
const OVERHEAD_BYTES: usize = 1024;
/// The queue is measured each time that this fraction of the buffer has been sent.
const MEASURE_FRACTION: usize = 16;
/// The queue counts as congested above this fraction of the buffer.
const CONGESTED_FRACTION: usize = 4;
/// A congested queue is also measured at this interval, so that a returning client gets replies again.
const MEASURE_INTERVAL: Duration = Duration::from_millis(50);

/// Congestion tracking for one socket's send queue.
#[derive(Debug)]
pub(super) struct SendQueue {
    capacity_bytes: usize,
    unmeasured_bytes: usize,
    /// When it was last measured, if it was congested then.
    congested_at: Option<Micros>,
}

impl SendQueue {
    pub(super) fn of(socket: &OwnedFd) -> SendQueue {
        SendQueue {
            capacity_bytes: sockopt::socket_send_buffer_size(socket).unwrap_or(usize::MAX),
            unmeasured_bytes: 0,
            congested_at: None,
        }
    }

    /// Accounts for bytes that are about to be sent. Returns whether it has just found the queue congested.
    fn add(&mut self, socket: &OwnedFd, bytes: usize, now: Micros) -> bool {
        self.unmeasured_bytes += bytes;
        let is_due = self.unmeasured_bytes >= self.capacity_bytes / MEASURE_FRACTION
            || self.congested_at.is_some_and(|at| now >= at.after(MEASURE_INTERVAL));
        if !is_due {
            return false;
        }
        self.unmeasured_bytes = 0;
        let is_congested = udp_socket::send_queue_bytes(socket) >= self.capacity_bytes / CONGESTED_FRACTION;
        self.congested_at = is_congested.then_some(now);
        is_congested
    }
}

/// Drops and counts the replies in the outbox that would wait for an unresolved neighbor in a congested queue.
pub(super) fn shed_unresolved(outbox: &mut Outbox, unresolved: &mut Unresolved, state: &mut UdpState) {
    outbox.retain(|reply| {
        let Some(listener) = state.listeners.get_mut(reply.listener) else {
            return true;
        };
        let datagrams = send_batch::count(reply.range.len(), reply.segment);
        let bytes = reply.range.len() + datagrams * OVERHEAD_BYTES;
        if listener.send_queue.add(&listener.socket, bytes, state.clock.now()) {
            unresolved.refresh(&state.shared.clock);
        }
        let is_shed = listener.send_queue.congested_at.is_some() && unresolved.contains(reply.id.client().ip());
        if is_shed {
            state
                .stats
                .dropped_in(&listener.listener_state, reply.id, DropReason::NoRoom, datagrams);
        }
        !is_shed
    });
}
