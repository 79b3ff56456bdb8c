//! The metrics of syslog.

use metrics::{Counter, Gauge, Unit};

const SENT: &str = "guideway_node_syslog_messages_sent_total";
const LOST: &str = "guideway_node_syslog_messages_lost_total";
const QUEUED: &str = "guideway_node_syslog_messages_queued";
const CONNECTION_FAILURES: &str = "guideway_node_syslog_connection_failures_total";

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
            sent: metrics::counter!(SENT, "log" => log),
            lost_in_queue: metrics::counter!(LOST, "log" => log, "reason" => "queue"),
            lost_in_send: metrics::counter!(LOST, "log" => log, "reason" => "send"),
            queued: metrics::gauge!(QUEUED, "log" => log),
            connection_failures: metrics::counter!(CONNECTION_FAILURES, "log" => log),
        }
    }
}

pub(crate) fn describe() {
    metrics::describe_counter!(
        SENT,
        Unit::Count,
        "Messages written to the socket of a syslog collector, by log (access, audit)"
    );
    metrics::describe_counter!(
        LOST,
        Unit::Count,
        "Syslog messages dropped, by log and reason: queue if the queue was full, send if the write failed"
    );
    metrics::describe_gauge!(
        QUEUED,
        Unit::Count,
        "Syslog messages not yet sent, by log; at syslog.queue, the namespace with the most loses its newest"
    );
    metrics::describe_counter!(
        CONNECTION_FAILURES,
        Unit::Count,
        "Connections to a syslog collector that could not be made or were lost, by log"
    );
}
