//! Metrics of the mirror. Only the Raft leader has nonzero gauges.

use metrics::{Counter, Gauge, counter, gauge};

guideway_metrics::declare! {
    /// Every metric of this module.
    const ALL = [];

    CONNECTED: Gauge("guideway_kubernetes_connected", Count, ["source"]) =
        "1 while this node leads and the source's API server accepts its requests";
    LAG: Gauge("guideway_kubernetes_lag_seconds", Seconds, ["source"]) =
        "Time from receiving the latest change to committing it; while the source is not synced, the time since it \
         was";
    OBJECTS: Gauge("guideway_kubernetes_objects", Count, ["source"]) =
        "Mirrored objects";
    REJECTED: Gauge("guideway_kubernetes_rejected_objects", Count, ["source"]) =
        "Objects that are invalid, collide with another, or exceed a quota or limit";
    FAILING: Gauge("guideway_kubernetes_failing_watches", Count, ["source"]) =
        "Watches that fail and are retried with backoff";
    COMMITS: Counter("guideway_kubernetes_commits_total", Count, ["source"]) =
        "Raft entries that the mirror has written";
    REQUESTS: Counter("guideway_kubernetes_requests_total", Count, ["source", "verb"]) =
        "Requests to the API server by verb: probe, list, watch, patch or create";
}

/// Describes every metric to the recorder.
pub fn describe_metrics() {
    guideway_metrics::describe(ALL);
}

pub(crate) fn commits(source: &str) -> Counter {
    counter!(COMMITS.name, "source" => source.to_owned())
}

pub(crate) fn requests(source: &str, verb: &'static str) -> Counter {
    counter!(REQUESTS.name, "source" => source.to_owned(), "verb" => verb)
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
            connected: gauge(CONNECTED.name),
            lag: gauge(LAG.name),
            objects: gauge(OBJECTS.name),
            rejected: gauge(REJECTED.name),
            failing: gauge(FAILING.name),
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
