//! The node-wide state that all data paths report to.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use guideway_plan::NodeId;
use guideway_plan::diagnosis::{Counts, Subject};
use guideway_plan::session::SessionRow;
use guideway_plan::traffic::{ClosedQuery, ClosedSession, Key, Stats, StatsQuery};
use metrics::Counter;

use crate::access_log::config::AccessLogConfig;
use crate::access_log::{AccessLog, AccessLogError, Batch};
use crate::close_reason::CloseReason;
use crate::counters::Counters;
use crate::counters::active::FairShare;
use crate::counters::datagrams::UdpCounters;
use crate::external::ExternalBatch;
use crate::failure_counters::FailureRegistry;
use crate::metrics::{ACCESS_LOG_LINES_DROPPED, SESSION_EVENTS_MISSED};
use crate::tracer::Tracer;
use crate::traffic::{TrafficRegistry, now};
use crate::watch::{SessionEvent, SessionWatch, Watch};

/// The session accounting of one node, shared by all threads.
#[derive(Debug)]
pub struct Accounting {
    log: Option<AccessLog>,
    open_lines: bool,
    failures: Arc<FailureRegistry>,
    traffic: Arc<TrafficRegistry>,
    watch: Arc<Watch>,
    tracer: Arc<Tracer>,
    lines_dropped: Counter,
    events_missed: Counter,
}

impl Accounting {
    /// Opens the access log, if configured, and starts its writer thread.
    ///
    /// # Errors
    /// The log file cannot be opened, or the thread cannot be spawned.
    pub fn new(config: &AccessLogConfig) -> Result<Accounting, AccessLogError> {
        let lines_dropped = metrics::counter!(ACCESS_LOG_LINES_DROPPED.name);
        Ok(Accounting {
            log: AccessLog::open(config, lines_dropped.clone())?,
            open_lines: config.open_lines,
            failures: Arc::new(FailureRegistry::new()),
            traffic: Arc::new(TrafficRegistry::new()),
            watch: Arc::default(),
            tracer: Arc::default(),
            lines_dropped,
            events_missed: metrics::counter!(SESSION_EVENTS_MISSED.name),
        })
    }

    /// Creates one worker's session counters. Its active sessions count toward `fair_share`.
    pub fn counters<H>(&self, fair_share: &Arc<FairShare>) -> Counters<H> {
        Counters::new(&self.failures, fair_share, &self.traffic)
    }

    /// Creates one worker's datagram counters.
    pub fn udp_counters(&self) -> UdpCounters {
        UdpCounters::new(&self.failures)
    }

    /// Creates one worker's access log buffer; `None` if the log is off.
    pub fn log_batch(&self) -> Option<Batch> {
        self.log.as_ref().map(|log| log.batch(self.lines_dropped.clone()))
    }

    /// Begins to count events in the traffic statistics, the closed sessions, the metrics and the access log.
    ///
    /// Each batch resolves the metric handles of its listeners and endpoints, so give it many sessions.
    pub fn external_batch(&self) -> ExternalBatch {
        // These sessions take no file descriptors, so they do not count toward the workers' fair share.
        ExternalBatch::new(self.counters(&Arc::default()), self.log_batch(), self.open_lines)
    }

    /// Sends watchers a close event if there is a `reason`, and otherwise an open event. Calls `row` only if watched.
    pub fn publish(&self, reason: Option<CloseReason>, row: impl FnOnce() -> Option<SessionRow>) {
        if self.watch.has_watchers()
            && let Some(row) = row()
        {
            self.watch.publish(match reason {
                Some(reason) => SessionEvent::Closed(row, reason),
                None => SessionEvent::Opened(row),
            });
        }
    }

    /// Subscribes to open and close events.
    pub fn watch_sessions(&self) -> SessionWatch {
        SessionWatch::new(&self.watch, self.events_missed.clone())
    }

    /// The node's packet traces.
    pub fn tracer(&self) -> &Arc<Tracer> {
        &self.tracer
    }

    /// The statistics of each key of the query, as of the last flush; `None` for a key without traffic.
    pub fn traffic_stats(&self, query: &StatsQuery) -> Vec<Option<Stats>> {
        self.traffic.stats(query, now())
    }

    /// Drops the statistics of keys that no longer exist and have had no traffic for `idle`.
    pub fn retain_statistics(&self, idle: Duration, exists: impl Fn(&Key) -> bool) {
        self.traffic.retain(idle, exists, now());
    }

    /// Starts the statistics of the selected keys from zero.
    pub fn reset_statistics(&self, selects: impl Fn(&Key) -> bool) {
        self.traffic.reset(selects);
    }

    /// The recently closed sessions that a query selects, newest first. `node` goes into their IDs.
    pub fn closed_sessions(&self, node: NodeId, query: &ClosedQuery) -> Vec<ClosedSession> {
        self.traffic.closed_sessions(node, query)
    }

    /// Failure counts for diagnosis, for each listener and route that still has [`Counters`].
    pub fn failure_counts(&self) -> BTreeMap<Subject, Counts> {
        self.failures.counts()
    }

    /// Stops the access log. Blocks until every [`Batch`] is dropped and all queued lines are written.
    pub fn finish(&self) {
        if let Some(log) = &self.log {
            log.finish();
        }
    }
}
