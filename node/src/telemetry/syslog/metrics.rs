//! The metrics of syslog.

use metrics::{Counter, Gauge};

guideway_metrics::declare! {
    /// Every metric of this module.
    const ALL = [];

    SENT: Counter("guideway_node_syslog_messages_sent_total", Count, ["log"]) =
        "Messages written to the socket of a syslog collector, by log (access, audit)";
    LOST: Counter("guideway_node_syslog_messages_lost_total", Count, ["log", "reason"]) =
        "Syslog messages dropped, by log and reason: queue if the queue was full, send if the write failed";
    QUEUED: Gauge("guideway_node_syslog_messages_queued", Count, ["log"]) =
        "Syslog messages not yet sent, by log; at syslog.queue, the namespace with the most loses its newest";
    CONNECTION_FAILURES: Counter("guideway_node_syslog_connection_failures_total", Count, ["log"]) =
        "Connections to a syslog collector that could not be made or were lost, by log";
}

/// The handles of one log.
#[derive(Clone, Debug)]
pub(super) struct SyslogMetrics {
    pub(super) sent: Counter,
    pub(super) lost_in_queue: Counter,
    pub(super) lost_in_send: Counter,
    pub(super) queued: Gauge,
    pub(super) connection_failures: Counter,
}

impl SyslogMetrics {
    pub(super) fn register(log: &'static str) -> SyslogMetrics {
        describe();
        SyslogMetrics {
            sent: metrics::counter!(SENT.name, "log" => log),
            lost_in_queue: metrics::counter!(LOST.name, "log" => log, "reason" => "queue"),
            lost_in_send: metrics::counter!(LOST.name, "log" => log, "reason" => "send"),
            queued: metrics::gauge!(QUEUED.name, "log" => log),
            connection_failures: metrics::counter!(CONNECTION_FAILURES.name, "log" => log),
        }
    }
}

pub(crate) fn describe() {
    guideway_metrics::describe(ALL);
}
