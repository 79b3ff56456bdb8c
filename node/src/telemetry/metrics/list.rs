//! The metrics of the node and its controllers.

guideway_metrics::declare! {
    /// Every metric of this module.
    pub(crate) const ALL = [];

    BUILD_INFO: Gauge("guideway_build_info", Count, ["version"]) =
        "Always 1; the version label is the version of the binary";
    READY: Gauge("guideway_node_ready", Count, []) =
        "1 if /readyz succeeds, otherwise 0";
    PLAN_GENERATION: Gauge("guideway_node_plan_generation", Count, []) =
        "Generation of the last plan sent to the data plane";
    PLAN_COMPILE_SECONDS: Histogram("guideway_node_plan_compile_seconds", Seconds, []) =
        "Time to compile one plan";
    PLAN_TABLES_BUILT: Counter("guideway_node_plan_tables_built_total", Count, []) =
        "Maglev tables built, excluding those reused from the previous plan";
    LISTENERS_REFUSED: Gauge("guideway_node_listeners_refused", Count, []) =
        "ListenerSet listeners that are not served because their Gateway has reached its listener limit \
         (TooManyListeners)";
    RESOLVE_FAILURES: Counter("guideway_node_resolve_failures_total", Count, []) =
        "Failed DNS lookups of endpoint hostnames";
    ADDRESS_HOOK_CALLS: Counter("guideway_node_address_hook_calls_total", Count, ["result"]) =
        "Hook calls for floating addresses, by result (succeeded, failed, timed_out, cancelled)";
    ADDRESS_REPORTS: Counter("guideway_node_address_reports_total", Count, ["result"]) =
        "Floating address reports proposed to the cluster, by result (committed, failed)";
    BIND_REPORTS: Counter("guideway_node_bind_reports_total", Count, ["result"]) =
        "Listener bind reports proposed to the cluster, by result (committed, failed)";
    FINDINGS: Gauge("guideway_node_findings", Count, []) =
        "Traffic problems currently diagnosed on this node's listeners (condition guideway.dev/Healthy)";
    FINDING_REPORTS: Counter("guideway_node_finding_reports_total", Count, ["result"]) =
        "Diagnosis reports proposed to the cluster, by result (committed, failed)";
    PROCESS_START_TIME_SECONDS: Gauge("guideway_process_start_time_seconds", Seconds, []) =
        "Unix time at which the process started";
    PROCESS_CPU_SECONDS: Gauge("guideway_process_cpu_seconds", Seconds, []) =
        "User and system CPU time";
    PROCESS_RESIDENT_MEMORY_BYTES: Gauge("guideway_process_resident_memory_bytes", Bytes, []) =
        "Resident memory";
    PROCESS_OPEN_FDS: Gauge("guideway_process_open_fds", Count, []) =
        "Open file descriptors";
    PROCESS_MAX_FDS: Gauge("guideway_process_max_fds", Count, []) =
        "File descriptor limit of the process";
    PROCESS_THREADS: Gauge("guideway_process_threads", Count, []) =
        "Threads";
    ENDPOINTS_REFUSED: Gauge("guideway_node_endpoints_refused", Count, []) =
        "Endpoints that are this node's own api.listen, metrics.listen or peer.listen, or an address of this node \
         that an ExposurePolicy does not allow; sessions to them are rejected (rejected_share)";
    CHECKS_REFUSED: Gauge("guideway_node_checks_refused", Count, []) =
        "Health checks skipped because they target this node's own api.listen, metrics.listen or peer.listen, or an \
         address of this node that an ExposurePolicy does not allow";
    REACHABILITY_GROUPS_SKIPPED: Gauge("guideway_node_reachability_groups_skipped", Count, []) =
        "Sets of endpoints behind floating addresses that are not probed for reachability because there are more than \
         128";
    ENDPOINTS_DOWN: Gauge("guideway_node_endpoints_down", Count, []) =
        "Endpoints that the cluster has marked down, counted once per health check";
    HEALTH_REPORTS: Counter("guideway_node_health_reports_total", Count, ["result"]) =
        "Endpoint health reports proposed to the cluster, by result (committed, failed)";
    NAMES: Gauge("guideway_node_names", Count, []) =
        "Endpoint hostnames that this node resolves";
    NAMES_FAILING: Gauge("guideway_node_names_failing", Count, []) =
        "Endpoint hostnames that fail to resolve on this node; it does not vote on removing their addresses";
    HISTORY_REVISIONS: Gauge("guideway_node_history_revisions", Count, []) =
        "Revisions in the configuration history; the oldest is dropped beyond 1000";
    HISTORY_BYTES: Gauge("guideway_node_history_bytes", Bytes, []) =
        "Size of the configuration history; the oldest revisions are dropped beyond 8 MiB";
    NAMES_BEYOND: Gauge("guideway_node_names_beyond", Count, []) =
        "Endpoint hostnames that are not resolved because there are more than 4096";
    NAME_REPORTS: Counter("guideway_node_name_reports_total", Count, ["result"]) =
        "DNS resolution reports proposed to the cluster, by result (committed, failed)";
    EVENTS: Gauge("guideway_node_events", Count, []) =
        "Cluster events retained; at 1024 the oldest is evicted";
    USER_EVENTS: Gauge("guideway_node_deeds", Count, []) =
        "User-action events retained on this node; at 1024 the oldest is evicted";
    REBALANCES_RUNNING: Gauge("guideway_node_rebalances_running", Count, []) =
        "Rebalances of the cluster that have not ended; beyond 8, new ones are refused";
    REBALANCES_FINISHED: Counter("guideway_node_rebalances_finished_total", Count, ["result"]) =
        "Rebalances that ended while this node was the leader, by result: balanced or stopped";
    BANS: Gauge("guideway_node_bans", Count, []) =
        "Bans that this node enforces; beyond 20000, new ones are refused";
    BAN_ENTRIES: Gauge("guideway_node_ban_entries", Count, []) =
        "Entries of those Bans, one for each CIDR and Gateway; a write that would exceed 250000 is refused";
    JOIN_TOKENS: Gauge("guideway_node_join_tokens", Count, []) =
        "Join tokens stored; no new token is issued while 64 are valid";
    ENDPOINTS_DEPARTED: Gauge("guideway_node_endpoints_departed", Count, []) =
        "Endpoints that were removed from a draining Backend and are still drained with it; at 256 per Drain the \
         oldest is evicted";
    PINS: Gauge("guideway_node_pins", Count, []) =
        "Pins in this node's copy of the replicated state";
    PINS_NEEDED: Gauge("guideway_node_pins_needed", Count, []) =
        "Flow keys of this node's sessions that need a pin";
    PINS_HELD: Gauge("guideway_node_pins_held", Count, []) =
        "Pins held by this incarnation of the node";
    PINS_SHED: Counter("guideway_node_pins_shed_total", Count, []) =
        "Pin references that the cluster evicted because the pin table was full";
    GRACES_DROPPED: Counter("guideway_node_graces_dropped_total", Count, []) =
        "Failover grace periods that the cluster ended early because there were too many";
    PIN_BATCHES: Counter("guideway_node_pin_batches_total", Count, ["result"]) =
        "Pin batches and generation-prepared reports proposed to the cluster, by result (committed, failed)";
    PIN_WAIT_SECONDS: Histogram("guideway_node_pin_wait_seconds", Seconds, []) =
        "Time from a session or affinity entry needing a pin until the pin is applied on this node; if the node fails \
         in that window, the pin is lost";
    PREPARE_SECONDS: Histogram("guideway_node_prepare_seconds", Seconds, []) =
        "Time from a generation being prepared until it is active, as seen by this node";
    SESSIONS_UNPINNED: Counter("guideway_node_sessions_unpinned_total", Count, []) =
        "Flow keys that had no committed pin when the cluster activated a generation without waiting for this node";
    PIN_PROPOSALS_LOST: Counter("guideway_node_pin_proposals_lost_total", Count, []) =
        "Endpoints that this node proposed for clients in vain, because another was committed first or the endpoint \
         was ruled out";
    PASSED_OVER: Counter("guideway_node_passed_over_total", Count, []) =
        "Nodes that this node, as leader, skipped because they did not prepare a generation in time";
}
