//! Errors on a flow's socket toward its endpoint, handled in one place for both drivers.
//!
//! An errno from a send or a receive only signals that the socket's error queue has entries. The entries say what
//! happened, one for each datagram, so they are what is counted and what moves a flow.

use guideway_plan::trace::Step;

use crate::core::drops::DropReason;
use crate::core::selection::ConnectFailure;
use crate::core::session::Side;
use crate::io::error_queue::{self, QueuedError};
use crate::io::send_batch::Report;
use crate::io::udp_socket::is_unreachable;
use crate::udp::record::Record;
use crate::udp::stats::{UdpStats, drop_reason};

/// Entries read at once: more than a socket's default receive buffer holds. If any remain, the socket signals again.
const ERRORS_AT_ONCE: usize = 512;

impl Record {
    /// Empties the error queue.
    pub(super) fn read_errors(&mut self, stats: &mut UdpStats) {
        for _ in 0..ERRORS_AT_ONCE {
            let Some(error) = error_queue::pop(&self.socket) else {
                return;
            };
            match error {
                QueuedError::Unreachable => {
                    stats.trace(&self.listener_state, self.id, Some(self.endpoint.target()), || {
                        Step::ConnectFailed(ConnectFailure::Refused.as_str().to_owned())
                    });
                    if !self.retries_refused() {
                        stats.dropped_in(&self.listener_state, self.id, DropReason::Refused, 1);
                    }
                    stats.icmp_error(&self.endpoint);
                    stats.refused(&self.listener_state, (self.id.client(), &self.endpoint), &mut self.flow);
                }
                // The endpoint is fine, so the flow stays.
                QueuedError::PacketTooBig => {
                    stats.icmp_error(&self.endpoint);
                    stats.dropped_in(&self.listener_state, self.id, DropReason::TooLong, 1);
                }
                QueuedError::Local => {}
            }
        }
    }

    /// Handles the errors of a send to the endpoint.
    pub(super) fn handle_reports(&mut self, reports: &[Report], stats: &mut UdpStats) {
        if reports.is_empty() {
            return;
        }
        for report in reports {
            match *report {
                Report::Icmp => {}
                Report::GsoRejected => self.no_gso[Side::Endpoint.index()] = true,
                Report::Failed(errno, count) => {
                    stats.dropped_in(&self.listener_state, self.id, drop_reason(errno), count);
                    // This node has lost its route, for which there is no ICMP error.
                    if is_unreachable(errno) {
                        stats.refused(&self.listener_state, (self.id.client(), &self.endpoint), &mut self.flow);
                    }
                }
            }
        }
        self.read_errors(stats);
    }
}
