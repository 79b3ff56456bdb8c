//! Health check metrics.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use guideway_plan::health::Watched;
use metrics::{Counter, Gauge, Unit};

use crate::core::schedule::Found;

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
pub const ALL: &[Metric] = &[CHECKS, LATE, IN_FLIGHT, CAPACITY, POOLED, CHECKED, DOWN, FAILING];

const CHECKS: Metric = Metric {
    name: "guideway_health_checks_total",
    counts: true,
    help: "Completed health check probes, by type and result (passed, failed, not_sent) (labels: type, result)",
};
const LATE: Metric = Metric {
    name: "guideway_health_checks_late_total",
    counts: true,
    help: "Probes sent more than 100 ms late because too many were in flight",
};
const IN_FLIGHT: Metric = Metric {
    name: "guideway_health_checks_under_way",
    counts: false,
    help: "Probes in flight",
};
const CAPACITY: Metric = Metric {
    name: "guideway_health_checks_capacity",
    counts: false,
    help: "Maximum number of probes in flight; not configurable",
};
const POOLED: Metric = Metric {
    name: "guideway_health_sockets_spare",
    counts: false,
    help: "Sockets pooled for reuse by probes: per address family, one for every 20 endpoints and at most 256",
};
const CHECKED: Metric = Metric {
    name: "guideway_health_endpoints_checked",
    counts: false,
    help: "Endpoints that this node probes, counted once per health check",
};
const DOWN: Metric = Metric {
    name: "guideway_health_endpoints_down",
    counts: false,
    help: "Probed endpoints that are DOWN on this node, regardless of their cluster-wide health",
};
const FAILING: Metric = Metric {
    name: "guideway_health_endpoint_failing",
    counts: false,
    help: "1 if the endpoint is DOWN on this node, 0 once it is UP again; reported for at most 1000 checked endpoints (labels: endpoint, type)",
};

/// Maximum number of per-endpoint series.
const MAX_ENDPOINT_SERIES: usize = 1000;

/// The endpoint and check type labels.
type Labels = (String, &'static str);

/// Registers the metric descriptions.
pub fn describe_metrics() {
    for metric in ALL {
        if metric.counts {
            metrics::describe_counter!(metric.name, Unit::Count, metric.help);
        } else {
            metrics::describe_gauge!(metric.name, Unit::Count, metric.help);
        }
    }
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
}

/// The endpoints that have a series. After recovery the series remains, with value 0.
#[derive(Default)]
struct EndpointSeries(BTreeSet<Labels>);

impl EndpointSeries {
    /// Adds series for failing endpoints, up to the limit. At the limit, evicts endpoints that are no longer `checked`.
    fn add(&mut self, failing: &BTreeSet<Labels>, checked: impl FnOnce() -> BTreeSet<Labels>) {
        let new: Vec<Labels> = failing.difference(&self.0).cloned().collect();
        if self.0.len() + new.len() > MAX_ENDPOINT_SERIES {
            let checked = checked();
            self.0.retain(|series| checked.contains(series));
        }
        let capacity = MAX_ENDPOINT_SERIES.saturating_sub(self.0.len());
        self.0.extend(new.into_iter().take(capacity));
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
        }
    }

    pub(crate) fn capacity(&self, probes: usize) {
        self.capacity.set(count(probes));
    }

    pub(crate) fn late(&self) {
        self.late.increment(1);
    }

    pub(crate) fn figures(&self, [checked, in_flight]: [usize; 2], pooled: usize) {
        self.pooled.set(count(pooled));
        self.checked.set(count(checked));
        self.in_flight.set(count(in_flight));
    }

    pub(crate) fn probed(&self, watched: &Watched, outcome: &Found) {
        let result = match outcome {
            Found::Passed => "passed",
            Found::Failed(_) => "failed",
            Found::Nothing(_) => "not_sent",
        };
        metrics::counter!(CHECKS.name, "type" => watched.check.probe.word(), "result" => result).increment(1);
    }

    /// Updates the gauges from the full set of locally down endpoints.
    pub(crate) fn down<'a>(
        &self,
        down: impl Iterator<Item = &'a Watched>,
        checked: impl FnOnce() -> BTreeSet<Watched>,
    ) {
        let down: BTreeSet<Labels> = down.map(labels).collect();
        self.down.set(count(down.len()));
        let mut series = self.series.lock().unwrap_or_else(PoisonError::into_inner);
        let gauge = |(endpoint, check): &Labels| metrics::gauge!(FAILING.name, "endpoint" => endpoint.clone(), "type" => *check);
        for recovered in series.0.difference(&down) {
            gauge(recovered).set(0.0);
        }
        series.add(&down, || checked().iter().map(labels).collect());
        for failing in series.0.intersection(&down) {
            gauge(failing).set(1.0);
        }
    }
}

fn labels(watched: &Watched) -> Labels {
    (watched.endpoint.to_string(), watched.check.probe.word())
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

    #[test]
    fn series_of_removed_endpoints_are_evicted() {
        let mut series = EndpointSeries::default();
        series.add(&endpoints(0..MAX_ENDPOINT_SERIES + 5), || {
            endpoints(0..MAX_ENDPOINT_SERIES + 5)
        });
        assert_eq!(series.0.len(), MAX_ENDPOINT_SERIES);
        let new = endpoints(MAX_ENDPOINT_SERIES + 10..MAX_ENDPOINT_SERIES + 12);
        series.add(&new, || endpoints(0..MAX_ENDPOINT_SERIES + 12));
        assert!(series.0.is_disjoint(&new), "the series limit is reached");
        series.add(&new, || endpoints(MAX_ENDPOINT_SERIES / 2..MAX_ENDPOINT_SERIES + 12));
        assert!(series.0.is_superset(&new));
        assert!(series.0.len() <= MAX_ENDPOINT_SERIES);
    }
}
