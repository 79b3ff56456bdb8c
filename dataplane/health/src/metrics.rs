//! Health check metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use guideway_plan::fair;
use guideway_plan::health::CheckTarget;
use metrics::{Counter, Gauge};

use crate::core::schedule::{Found, Turn};

/// A metric's name, type and description.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// Full name.
    pub name: &'static str,
    /// A counter rather than a gauge.
    pub counts: bool,
    /// The help text.
    pub help: &'static str,
}

/// Every metric.
pub const ALL: &[Metric] = &{
    let mut all = [Metric {
        name: "",
        counts: false,
        help: "",
    }; DECLARED.len()];
    let mut index = 0;
    while index < all.len() {
        let guideway_metrics::Metric { name, kind, help, .. } = DECLARED[index];
        let counts = matches!(kind, guideway_metrics::MetricKind::Counter);
        all[index] = Metric { name, counts, help };
        index += 1;
    }
    all
};

guideway_metrics::declare! {
    /// Every metric of this module.
    const DECLARED = [];

    CHECKS: Counter("guideway_health_checks_total", Count, ["type", "result"]) =
        "Completed health check probes, by type and result (passed, failed, full, not_sent)";
    LATE: Counter("guideway_health_checks_late_total", Count, []) =
        "Probes that waited more than 100 ms for a slot because too many were in flight";
    IN_FLIGHT: Gauge("guideway_health_checks_under_way", Count, []) =
        "Probes in flight";
    CAPACITY: Gauge("guideway_health_checks_capacity", Count, []) =
        "Maximum number of probes in flight; not configurable";
    POOLED: Gauge("guideway_health_sockets_spare", Count, []) =
        "Sockets pooled for reuse by probes: per address family, one for every 20 endpoints and at most 256";
    CHECKED: Gauge("guideway_health_endpoints_checked", Count, []) =
        "Endpoints that this node probes, counted once per health check";
    DOWN: Gauge("guideway_health_endpoints_down", Count, []) =
        "Probed endpoints that are DOWN on this node, regardless of their cluster-wide health";
    FAILING: Gauge("guideway_health_endpoint_failing", Count, ["endpoint", "type"]) =
        "1 if the endpoint is DOWN on this node, 0 once it is UP again; reported for at most 1000 checked endpoints, \
         and 800 of one namespace";
}

/// Maximum number of per-endpoint series.
const MAX_ENDPOINT_SERIES: usize = 1000;

/// The endpoint and check type labels.
type Labels = (String, &'static str);

/// Registers the metric descriptions.
pub fn describe_metrics() {
    guideway_metrics::describe(DECLARED);
}

/// Metric handles.
pub(crate) struct Metrics {
    late: Counter,
    in_flight: Gauge,
    capacity: Gauge,
    pooled: Gauge,
    checked: Gauge,
    down: Gauge,
    series: Mutex<EndpointSeries>,
    /// The series that are 1.
    failing: Mutex<Vec<Labels>>,
}

/// The endpoints that have a series, each with its namespace. After recovery the series remains, with value 0.
#[derive(Default)]
struct EndpointSeries(BTreeMap<Labels, String>);

impl EndpointSeries {
    /// Adds series for failing endpoints, within their namespace's share. Without room, evicts endpoints that are no longer `checked`.
    fn add(&mut self, failing: &BTreeMap<Labels, &str>, checked: impl FnOnce() -> BTreeSet<Labels>) {
        if !self.admit(failing) {
            let checked = checked();
            self.0.retain(|series, _| checked.contains(series));
            self.admit(failing);
        }
    }

    /// Returns whether all have a series.
    fn admit(&mut self, failing: &BTreeMap<Labels, &str>) -> bool {
        let mut new = Vec::from_iter(failing.iter().filter(|(series, _)| !self.0.contains_key(series)));
        let mut held: BTreeMap<&str, usize> = BTreeMap::new();
        new.retain(|(series, namespace)| {
            let count = || self.0.values().filter(|other| other == namespace).count();
            let held = held.entry(namespace).or_insert_with(count);
            let is_admitted = fair::admits(*held, MAX_ENDPOINT_SERIES - self.0.len());
            if is_admitted {
                *held += 1;
                self.0.insert((*series).clone(), (**namespace).to_owned());
            }
            !is_admitted
        });
        new.is_empty()
    }
}

impl Metrics {
    pub(crate) fn register() -> Metrics {
        describe_metrics();
        Metrics {
            late: metrics::counter!(LATE.name),
            in_flight: metrics::gauge!(IN_FLIGHT.name),
            capacity: metrics::gauge!(CAPACITY.name),
            pooled: metrics::gauge!(POOLED.name),
            checked: metrics::gauge!(CHECKED.name),
            down: metrics::gauge!(DOWN.name),
            series: Mutex::default(),
            failing: Mutex::default(),
        }
    }

    pub(crate) fn capacity(&self, probes: usize) {
        self.capacity.set(count(probes));
    }

    pub(crate) fn late(&self) {
        self.late.increment(1);
    }

    pub(crate) fn stats(&self, [checked, in_flight]: [usize; 2], pooled: usize) {
        self.pooled.set(count(pooled));
        self.checked.set(count(checked));
        self.in_flight.set(count(in_flight));
    }

    pub(crate) fn probed(&self, probes: &[(Turn, Found)]) {
        let labels = |(probe, found): &(Turn, Found)| {
            let result = match found {
                Found::Passed => "passed",
                Found::Failed(_) | Found::Unreachable(_) => "failed",
                Found::Full(_) => "full",
                Found::Nothing(_) => "not_sent",
            };
            (probe.watched.check.probe.as_str(), result)
        };
        for alike in probes.chunk_by(|one, other| labels(one) == labels(other)) {
            let (check, result) = labels(&alike[0]);
            metrics::counter!(CHECKS.name, "type" => check, "result" => result).increment(alike.len() as u64);
        }
    }

    /// Updates the gauges from the full set of locally down endpoints.
    pub(crate) fn down<'a>(
        &self,
        down: impl Iterator<Item = (&'a CheckTarget, &'a str)>,
        checked: impl FnOnce() -> BTreeSet<CheckTarget>,
    ) {
        let down: BTreeMap<Labels, &str> = down.map(|(watched, namespace)| (labels(watched), namespace)).collect();
        self.down.set(count(down.len()));
        let mut series = self.series.lock().unwrap_or_else(PoisonError::into_inner);
        let gauge = |(endpoint, check): &Labels| metrics::gauge!(FAILING.name, "endpoint" => endpoint.clone(), "type" => *check);
        // Only changes are written, or the series of a removed endpoint would come back.
        let mut failing = self.failing.lock().unwrap_or_else(PoisonError::into_inner);
        for recovered in failing.iter().filter(|series| !down.contains_key(series)) {
            gauge(recovered).set(0.0);
        }
        series.add(&down, || checked().iter().map(labels).collect());
        *failing = Vec::from_iter(series.0.keys().filter(|series| down.contains_key(series)).cloned());
        for series in failing.iter() {
            gauge(series).set(1.0);
        }
    }
}

fn labels(watched: &CheckTarget) -> Labels {
    (watched.endpoint.to_string(), watched.check.probe.as_str())
}

/// Gauges are floats; counts of probes stay far below 2^53.
fn count(count: usize) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(numbers: std::ops::Range<usize>) -> BTreeSet<Labels> {
        numbers.map(|number| (format!("10.0.0.1:{number}"), "TCP")).collect()
    }

    fn failing(numbers: std::ops::Range<usize>, namespace: &str) -> BTreeMap<Labels, &str> {
        endpoints(numbers)
            .into_iter()
            .map(|series| (series, namespace))
            .collect()
    }

    #[test]
    fn series_of_removed_endpoints_are_evicted() {
        let mut series = EndpointSeries::default();
        series.add(&failing(0..2000, "a"), || endpoints(0..2000));
        assert_eq!(series.0.len(), 800);
        let new = failing(2000..2002, "a");
        series.add(&new, || endpoints(0..2002));
        assert!(
            new.keys().all(|new| !series.0.contains_key(new)),
            "the share is used up"
        );
        series.add(&new, || endpoints(1500..2002));
        assert!(new.keys().all(|new| series.0.contains_key(new)));
    }

    #[test]
    fn one_namespace_leaves_series_for_the_others() {
        let mut series = EndpointSeries::default();
        for (index, namespace) in ["a", "b", "c"].into_iter().enumerate() {
            series.add(&failing(index * 2000..(index + 1) * 2000, namespace), || {
                endpoints(0..6000)
            });
            assert!(series.0.values().any(|other| other == namespace));
        }
        assert!(series.0.len() <= MAX_ENDPOINT_SERIES);
    }
}
