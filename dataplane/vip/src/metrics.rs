//! Metrics of floating addresses.

use std::io;

use guideway_plan::NodeId;
use guideway_plan::floating::{AddressReport, MoveReason};
use metrics::{Counter, Gauge, counter, gauge};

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

guideway_metrics::declare! {
    /// Every metric of this module.
    const ALL = [];

    ADDRESSES: Gauge("guideway_vip_addresses", Count, ["state"]) =
        "Floating addresses that the cluster announces, by their state on this node: held, standby or problem; at \
         most 1024";
    MOVES: Counter("guideway_vip_moves_total", Count, ["reason"]) =
        "Floating addresses that this node has taken, by the reason in status.lastMove";
    HEARTBEATS: Counter("guideway_vip_heartbeats_total", Count, ["result"]) =
        "Heartbeat datagrams: sent, received, or rejected because they are malformed or from another cluster";
    SEND_ERRORS: Counter("guideway_vip_send_errors_total", Count, []) =
        "Heartbeats and ARP or NDP messages that the kernel refused to send";
}

/// Describes every metric to the recorder.
pub fn describe_metrics() {
    guideway_metrics::describe(ALL);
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
        let heartbeats = |result| counter!(HEARTBEATS.name, "result" => result);
        Metrics {
            heartbeats_sent: heartbeats("sent"),
            heartbeats_received: heartbeats("received"),
            heartbeats_rejected: heartbeats("rejected"),
            send_errors: counter!(SEND_ERRORS.name),
            moves: REASONS.map(|reason| (reason, counter!(MOVES.name, "reason" => reason.to_string()))),
            addresses: ["held", "problem", "standby"].map(|state| gauge!(ADDRESSES.name, "state" => state)),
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
