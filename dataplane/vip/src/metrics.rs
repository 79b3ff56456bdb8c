//! Metrics of floating addresses.

use std::io;

use guideway_plan::NodeId;
use guideway_plan::floating::{AddressReport, MoveReason};
use metrics::{Counter, Gauge, counter, describe_counter, describe_gauge, gauge};

use crate::View;

const REASONS: [MoveReason; 7] = [
    MoveReason::Assigned,
    MoveReason::OwnerLost,
    MoveReason::Drained,
    MoveReason::Shutdown,
    MoveReason::Requested,
    MoveReason::OwnerBehind,
    MoveReason::Placement,
];

/// Describes every metric to the recorder.
pub fn describe_metrics() {
    describe_gauge!(
        "guideway_vip_addresses",
        "Floating addresses that the cluster announces, by their state on this node: held, standby or problem; at most 1024 (labels: state)"
    );
    describe_counter!(
        "guideway_vip_moves_total",
        "Floating addresses that this node has taken, by the reason in status.lastMove (labels: reason)"
    );
    describe_counter!(
        "guideway_vip_heartbeats_total",
        "Heartbeat datagrams: sent, received, or rejected because they are malformed or from another cluster (labels: result)"
    );
    describe_counter!(
        "guideway_vip_send_errors_total",
        "Heartbeats and ARP or NDP messages that the kernel refused to send"
    );
}

pub(crate) struct Metrics {
    pub(crate) heartbeats_sent: Counter,
    pub(crate) heartbeats_received: Counter,
    pub(crate) heartbeats_rejected: Counter,
    send_errors: Counter,
    moves: [(MoveReason, Counter); REASONS.len()],
    /// Held, problem, standby.
    addresses: [Gauge; 3],
}

impl Metrics {
    pub(crate) fn register() -> Metrics {
        describe_metrics();
        let heartbeats = |result| counter!("guideway_vip_heartbeats_total", "result" => result);
        Metrics {
            heartbeats_sent: heartbeats("sent"),
            heartbeats_received: heartbeats("received"),
            heartbeats_rejected: heartbeats("rejected"),
            send_errors: counter!("guideway_vip_send_errors_total"),
            moves: REASONS.map(|reason| {
                (
                    reason,
                    counter!("guideway_vip_moves_total", "reason" => reason.to_string()),
                )
            }),
            addresses: ["held", "problem", "standby"].map(|state| gauge!("guideway_vip_addresses", "state" => state)),
        }
    }

    pub(crate) fn count_send(&self, result: io::Result<usize>) {
        self.send_errors.increment(result.is_err().into());
    }

    pub(crate) fn observe(&self, node: NodeId, before: &View, now: &View) {
        let tenure = |report: &AddressReport| report.owner.filter(|owner| owner.node == node);
        let mut counts = [0_u32; 3];
        for (address, report) in &now.reports {
            let held = tenure(report);
            counts[if held.is_some() {
                0
            } else if report.problem.is_some() {
                1
            } else {
                2
            }] += 1;
            let taken = held.filter(|_| held != before.reports.get(address).and_then(tenure));
            for (_, moves) in self
                .moves
                .iter()
                .filter(|(reason, _)| taken.is_some_and(|taken| taken.reason == *reason))
            {
                moves.increment(1);
            }
        }
        for (gauge, count) in self.addresses.iter().zip(counts) {
            gauge.set(count);
        }
    }
}
