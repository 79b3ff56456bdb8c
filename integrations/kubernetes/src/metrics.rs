//! Metrics of the mirror. Only the Raft leader has nonzero gauges.

use metrics::{Counter, Gauge, Unit, counter, describe_counter, describe_gauge, gauge};

const CONNECTED: &str = "guideway_kubernetes_connected";
const LAG: &str = "guideway_kubernetes_lag_seconds";
const OBJECTS: &str = "guideway_kubernetes_objects";
const REJECTED: &str = "guideway_kubernetes_rejected_objects";
const FAILING: &str = "guideway_kubernetes_failing_watches";
const COMMITS: &str = "guideway_kubernetes_commits_total";
const REQUESTS: &str = "guideway_kubernetes_requests_total";

/// Describes every metric to the recorder.
pub fn describe_metrics() {
    describe_gauge!(
        CONNECTED,
        "1 while this node leads and the source's API server accepts its requests (labels: source)"
    );
    describe_gauge!(
        LAG,
        Unit::Seconds,
        "Time from receiving the latest change to committing it; while the source is not synced, the time since it was (labels: source)"
    );
    describe_gauge!(OBJECTS, "Mirrored objects (labels: source)");
    describe_gauge!(
        REJECTED,
        "Objects that are invalid, collide with another, or exceed a quota or limit (labels: source)"
    );
    describe_gauge!(
        FAILING,
        "Watches that fail and are retried with backoff (labels: source)"
    );
    describe_counter!(COMMITS, "Raft entries that the mirror has written (labels: source)");
    describe_counter!(
        REQUESTS,
        "Requests to the API server by verb: probe, list, watch or patch (labels: source, verb)"
    );
}

pub(crate) fn commits(source: &str) -> Counter {
    counter!(COMMITS, "source" => source.to_owned())
}

pub(crate) fn requests(source: &str, verb: &'static str) -> Counter {
    counter!(REQUESTS, "source" => source.to_owned(), "verb" => verb)
}

/// The gauges of one source. Dropping them sets them to 0.
pub(crate) struct Gauges {
    pub(crate) connected: Gauge,
    pub(crate) lag: Gauge,
    pub(crate) objects: Gauge,
    pub(crate) rejected: Gauge,
    pub(crate) failing: Gauge,
}

impl Gauges {
    pub(crate) fn new(source: &str) -> Gauges {
        describe_metrics();
        let gauge = |name: &'static str| gauge!(name, "source" => source.to_owned());
        Gauges {
            connected: gauge(CONNECTED),
            lag: gauge(LAG),
            objects: gauge(OBJECTS),
            rejected: gauge(REJECTED),
            failing: gauge(FAILING),
        }
    }
}

impl Drop for Gauges {
    fn drop(&mut self) {
        for gauge in [&self.connected, &self.lag, &self.objects, &self.rejected, &self.failing] {
            gauge.set(0.0);
        }
    }
}
