//! The handles of the node and process metrics.

pub(crate) mod list;

use guideway_consensus::Consensus;
use guideway_state::State;
use metrics::{Counter, Gauge, Histogram};

use crate::system::process;
use crate::telemetry::collector::Collector;
use crate::telemetry::reporter::Reporter;

/// Handles, resolved once at start.
#[derive(Clone)]
pub(crate) struct NodeMetrics {
    /// The metrics that are computed at each scrape.
    pub collector: Collector,
    pub ready: Gauge,
    pub plan_generation: Gauge,
    pub plan_compile_seconds: Histogram,
    pub plan_tables_built: Counter,
    listeners_refused: Gauge,
    endpoints_refused: Gauge,
    checks_refused: Gauge,
    pub resolve_failures: Counter,
    names: Gauge,
    names_failing: Gauge,
    names_beyond: Gauge,
    history_revisions: Gauge,
    history_bytes: Gauge,
    name_reports_committed: Counter,
    name_reports_failed: Counter,
    bind_reports_committed: Counter,
    bind_reports_failed: Counter,
    finding_reports_committed: Counter,
    finding_reports_failed: Counter,
    pub pin_wait_seconds: Histogram,
    pub prepare_seconds: Histogram,
    pub unpinned: Counter,
    pub pin_proposals_lost: Counter,
    pub passed_over: Counter,
    health_reports_committed: Counter,
    health_reports_failed: Counter,
    endpoints_down: Gauge,
    findings: Gauge,
    pins: Gauge,
    pins_needed: Gauge,
    pins_held: Gauge,
    pins_shed: Counter,
    graces_dropped: Counter,
    events: Gauge,
    join_tokens: Gauge,
    /// `guideway_node_rebalances_finished_total`, by result.
    pub rebalances_balanced: Counter,
    pub rebalances_stopped: Counter,
    rebalances_running: Gauge,
    bans: Gauge,
    ban_entries: Gauge,
    endpoints_departed: Gauge,
    pin_batches_committed: Counter,
    pin_batches_failed: Counter,
    start_time: Gauge,
    cpu_seconds: Gauge,
    resident: Gauge,
    open_fds: Gauge,
    max_fds: Gauge,
    threads: Gauge,
}

impl NodeMetrics {
    /// Describes the metrics and resolves their handles in the process's recorder.
    pub(crate) fn register() -> NodeMetrics {
        describe();
        metrics::gauge!(list::BUILD_INFO.name, "version" => env!("CARGO_PKG_VERSION")).set(1.0);
        let reports = |result| metrics::counter!(list::BIND_REPORTS.name, "result" => result);
        let health = |result| metrics::counter!(list::HEALTH_REPORTS.name, "result" => result);
        let findings = |result| metrics::counter!(list::FINDING_REPORTS.name, "result" => result);
        let rebalances = |result| metrics::counter!(list::REBALANCES_FINISHED.name, "result" => result);
        let batches = |result| metrics::counter!(list::PIN_BATCHES.name, "result" => result);
        let names = |result| metrics::counter!(list::NAME_REPORTS.name, "result" => result);
        NodeMetrics {
            collector: Collector::default(),
            ready: metrics::gauge!(list::READY.name),
            plan_generation: metrics::gauge!(list::PLAN_GENERATION.name),
            plan_compile_seconds: metrics::histogram!(list::PLAN_COMPILE_SECONDS.name),
            plan_tables_built: metrics::counter!(list::PLAN_TABLES_BUILT.name),
            listeners_refused: metrics::gauge!(list::LISTENERS_REFUSED.name),
            endpoints_refused: metrics::gauge!(list::ENDPOINTS_REFUSED.name),
            checks_refused: metrics::gauge!(list::CHECKS_REFUSED.name),
            resolve_failures: metrics::counter!(list::RESOLVE_FAILURES.name),
            names: metrics::gauge!(list::NAMES.name),
            names_failing: metrics::gauge!(list::NAMES_FAILING.name),
            names_beyond: metrics::gauge!(list::NAMES_BEYOND.name),
            history_revisions: metrics::gauge!(list::HISTORY_REVISIONS.name),
            history_bytes: metrics::gauge!(list::HISTORY_BYTES.name),
            name_reports_committed: names("committed"),
            name_reports_failed: names("failed"),
            bind_reports_committed: reports("committed"),
            bind_reports_failed: reports("failed"),
            finding_reports_committed: findings("committed"),
            finding_reports_failed: findings("failed"),
            findings: metrics::gauge!(list::FINDINGS.name),
            pin_wait_seconds: metrics::histogram!(list::PIN_WAIT_SECONDS.name),
            prepare_seconds: metrics::histogram!(list::PREPARE_SECONDS.name),
            unpinned: metrics::counter!(list::SESSIONS_UNPINNED.name),
            pin_proposals_lost: metrics::counter!(list::PIN_PROPOSALS_LOST.name),
            passed_over: metrics::counter!(list::PASSED_OVER.name),
            health_reports_committed: health("committed"),
            health_reports_failed: health("failed"),
            endpoints_down: metrics::gauge!(list::ENDPOINTS_DOWN.name),
            pins: metrics::gauge!(list::PINS.name),
            pins_needed: metrics::gauge!(list::PINS_NEEDED.name),
            pins_held: metrics::gauge!(list::PINS_HELD.name),
            pins_shed: metrics::counter!(list::PINS_SHED.name),
            graces_dropped: metrics::counter!(list::GRACES_DROPPED.name),
            events: metrics::gauge!(list::EVENTS.name),
            join_tokens: metrics::gauge!(list::JOIN_TOKENS.name),
            rebalances_balanced: rebalances("balanced"),
            rebalances_stopped: rebalances("stopped"),
            rebalances_running: metrics::gauge!(list::REBALANCES_RUNNING.name),
            bans: metrics::gauge!(list::BANS.name),
            ban_entries: metrics::gauge!(list::BAN_ENTRIES.name),
            endpoints_departed: metrics::gauge!(list::ENDPOINTS_DEPARTED.name),
            pin_batches_committed: batches("committed"),
            pin_batches_failed: batches("failed"),
            start_time: metrics::gauge!(list::PROCESS_START_TIME_SECONDS.name),
            cpu_seconds: metrics::gauge!(list::PROCESS_CPU_SECONDS.name),
            resident: metrics::gauge!(list::PROCESS_RESIDENT_MEMORY_BYTES.name),
            open_fds: metrics::gauge!(list::PROCESS_OPEN_FDS.name),
            max_fds: metrics::gauge!(list::PROCESS_MAX_FDS.name),
            threads: metrics::gauge!(list::PROCESS_THREADS.name),
        }
    }

    /// Reports about floating addresses.
    pub(crate) fn address_reports(consensus: &Consensus) -> Reporter {
        let [committed, failed] =
            ["committed", "failed"].map(|result| metrics::counter!(list::ADDRESS_REPORTS.name, "result" => result));
        reporter(consensus, "floating address report", (&committed, &failed))
    }

    /// Hook calls that succeeded, failed, timed out and were cancelled.
    pub(crate) fn hook_calls() -> [Counter; 4] {
        ["succeeded", "failed", "timed_out", "cancelled"]
            .map(|result| metrics::counter!(list::ADDRESS_HOOK_CALLS.name, "result" => result))
    }

    /// Reports of bind results.
    pub(crate) fn bind_reports(&self, consensus: &Consensus) -> Reporter {
        let counters = (&self.bind_reports_committed, &self.bind_reports_failed);
        reporter(consensus, "bind report", counters)
    }

    /// Reports of DNS results.
    pub(crate) fn name_reports(&self, consensus: &Consensus) -> Reporter {
        let counters = (&self.name_reports_committed, &self.name_reports_failed);
        reporter(consensus, "DNS report", counters)
    }

    pub(crate) fn rebalances_running(&self, rebalances: usize) {
        self.rebalances_running.set(count(rebalances));
    }

    /// The Bans that the data paths enforce.
    pub(crate) fn bans(&self, bans: usize, entries: usize) {
        self.bans.set(count(bans));
        self.ban_entries.set(count(entries));
    }

    /// The size of the configuration history.
    pub(crate) fn history(&self, history: &guideway_state::history::History) {
        self.history_revisions.set(count(history.revisions().count()));
        self.history_bytes.set(count(history.bytes()));
    }

    /// The numbers of tracked names, failing names, and names over the limit.
    pub(crate) fn names(&self, [all, failing, beyond]: [usize; 3]) {
        self.names.set(count(all));
        self.names_failing.set(count(failing));
        self.names_beyond.set(count(beyond));
    }

    /// Reports of diagnoses.
    pub(crate) fn finding_reports(&self, consensus: &Consensus) -> Reporter {
        let counters = (&self.finding_reports_committed, &self.finding_reports_failed);
        reporter(consensus, "diagnosis report", counters)
    }

    /// Reports of the health of endpoints.
    pub(crate) fn health_reports(&self, consensus: &Consensus) -> Reporter {
        let counters = (&self.health_reports_committed, &self.health_reports_failed);
        reporter(consensus, "health report", counters)
    }

    /// Listeners beyond their Gateway's limit.
    pub(crate) fn listeners_refused(&self, refused: usize) {
        self.listeners_refused.set(count(refused));
    }

    /// Endpoints rejected because they are this node's management sockets, or its forbidden addresses.
    pub(crate) fn endpoints_refused(&self, refused: usize) {
        self.endpoints_refused.set(count(refused));
    }

    /// Health checks skipped because they target this node's management sockets, or its forbidden addresses.
    pub(crate) fn checks_refused(&self, refused: usize) {
        self.checks_refused.set(count(refused));
    }

    /// Endpoints that the cluster agrees are down.
    pub(crate) fn endpoints_down(&self, down: usize) {
        self.endpoints_down.set(count(down));
    }

    /// The number of active diagnoses.
    pub(crate) fn findings(&self, named: usize) {
        self.findings.set(count(named));
    }

    /// The pins that this node needs and holds, and the cluster's total.
    pub(crate) fn pins(&self, needed: usize, held: usize, all: usize) {
        self.pins_needed.set(count(needed));
        self.pins_held.set(count(held));
        self.pins.set(count(all));
    }

    /// Totals of pin references and failover grace periods that were evicted at their limits.
    pub(crate) fn evictions(&self, holds: u64, graces: u64) {
        self.pins_shed.absolute(holds);
        self.graces_dropped.absolute(graces);
    }

    /// The sizes of the state's bounded collections.
    pub(crate) fn kept(&self, state: &State) {
        self.events.set(count(state.events().count()));
        self.join_tokens.set(count(state.join_tokens().count()));
        let departed = state.drains().map(|drain| drain.status.departed.len());
        self.endpoints_departed.set(count(departed.sum()));
    }

    /// Counts the result of a pin batch or `Prepared` proposal.
    pub(crate) fn pin_proposal(&self, committed: bool) {
        let counter = if committed {
            &self.pin_batches_committed
        } else {
            &self.pin_batches_failed
        };
        counter.increment(1);
    }

    /// Reads the process's own stats; called before each scrape.
    pub(crate) fn refresh(&self) -> Option<process::ProcessStats> {
        let stats = process::ProcessStats::read().ok()?;
        self.start_time.set(stats.start_time_seconds);
        self.cpu_seconds.set(stats.cpu_seconds);
        self.resident.set(stats.resident_bytes);
        self.open_fds.set(stats.open_fds);
        self.max_fds.set(stats.max_fds);
        self.threads.set(stats.threads);
        Some(stats)
    }
}

fn reporter(consensus: &Consensus, what: &'static str, (committed, failed): (&Counter, &Counter)) -> Reporter {
    Reporter::new(consensus.clone(), what, committed.clone(), failed.clone())
}

/// Gauges are floats; counts of pins and listeners stay far below 2^53.
fn count(count: usize) -> f64 {
    count as f64
}

/// Registers the metric descriptions.
pub(crate) fn describe() {
    guideway_metrics::describe(list::ALL);
    super::overdue::describe();
}
