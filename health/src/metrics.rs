//! Metrics of probes: every name with its unit and meaning in one list.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use guideway_model::health::Watched;
use metrics::{Counter, Gauge, Unit};

use crate::core::schedule::Found;

/// One metric: its name, whether it only rises, and what it means.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// Full name.
    pub name: &'static str,
    /// A counter rather than a gauge.
    pub counts: bool,
    /// One sentence.
    pub help: &'static str,
}

/// Every metric.
pub const ALL: &[Metric] = &[CHECKS, LATE, UNDER_WAY, CAPACITY, SPARE, CHECKED, DOWN, FAILING];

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
const UNDER_WAY: Metric = Metric {
    name: "guideway_health_checks_under_way",
    counts: false,
    help: "Probes in flight",
};
const CAPACITY: Metric = Metric {
    name: "guideway_health_checks_capacity",
    counts: false,
    help: "Maximum number of probes in flight; not configurable",
};
const SPARE: Metric = Metric {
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

/// Endpoints that have a series of their own.
const NAMED: usize = 1000;

/// The labels of a series: an endpoint, and how it is checked.
type Labels = (String, &'static str);

/// Says what each metric means.
pub fn describe_metrics() {
    for metric in ALL {
        if metric.counts {
            metrics::describe_counter!(metric.name, Unit::Count, metric.help);
        } else {
            metrics::describe_gauge!(metric.name, Unit::Count, metric.help);
        }
    }
}

/// Handles.
pub(crate) struct Metrics {
    late: Counter,
    under_way: Gauge,
    capacity: Gauge,
    spare: Gauge,
    checked: Gauge,
    down: Gauge,
    named: Mutex<Named>,
}

/// Endpoints that have a series; it stays, and is 0 when they are well.
#[derive(Default)]
struct Named(BTreeSet<Labels>);

impl Named {
    /// Gives failing endpoints a series, as far as there are places. When there are no more, those of endpoints that are not
    /// `checked` any more are free.
    fn name(&mut self, failing: &BTreeSet<Labels>, checked: impl FnOnce() -> BTreeSet<Labels>) {
        let new: Vec<Labels> = failing.difference(&self.0).cloned().collect();
        if self.0.len() + new.len() > NAMED {
            let checked = checked();
            self.0.retain(|named| checked.contains(named));
        }
        let places = NAMED.saturating_sub(self.0.len());
        self.0.extend(new.into_iter().take(places));
    }
}

impl Metrics {
    pub(crate) fn register() -> Metrics {
        describe_metrics();
        Metrics {
            late: metrics::counter!(LATE.name),
            under_way: metrics::gauge!(UNDER_WAY.name),
            capacity: metrics::gauge!(CAPACITY.name),
            spare: metrics::gauge!(SPARE.name),
            checked: metrics::gauge!(CHECKED.name),
            down: metrics::gauge!(DOWN.name),
            named: Mutex::default(),
        }
    }

    pub(crate) fn capacity(&self, probes: usize) {
        self.capacity.set(count(probes));
    }

    pub(crate) fn late(&self) {
        self.late.increment(1);
    }

    pub(crate) fn figures(&self, [checked, under_way]: [usize; 2], spare: usize) {
        self.spare.set(count(spare));
        self.checked.set(count(checked));
        self.under_way.set(count(under_way));
    }

    pub(crate) fn probed(&self, watched: &Watched, found: &Found) {
        let result = match found {
            Found::Passed => "passed",
            Found::Failed(_) => "failed",
            Found::Nothing(_) => "not_sent",
        };
        metrics::counter!(CHECKS.name, "type" => watched.check.probe.word(), "result" => result).increment(1);
    }

    /// These are down for this node, and no others of those that are `checked`.
    pub(crate) fn down<'a>(
        &self,
        down: impl Iterator<Item = &'a Watched>,
        checked: impl FnOnce() -> BTreeSet<Watched>,
    ) {
        let down: BTreeSet<Labels> = down.map(labels).collect();
        self.down.set(count(down.len()));
        let mut named = self.named.lock().unwrap_or_else(PoisonError::into_inner);
        let gauge = |(endpoint, check): &Labels| metrics::gauge!(FAILING.name, "endpoint" => endpoint.clone(), "type" => *check);
        for well in named.0.difference(&down) {
            gauge(well).set(0.0);
        }
        named.name(&down, || checked().iter().map(labels).collect());
        for failing in named.0.intersection(&down) {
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
    fn places_of_endpoints_that_are_not_checked_any_more_are_used_again() {
        let mut named = Named::default();
        named.name(&endpoints(0..NAMED + 5), || endpoints(0..NAMED + 5));
        assert_eq!(named.0.len(), NAMED);
        let new = endpoints(NAMED + 10..NAMED + 12);
        named.name(&new, || endpoints(0..NAMED + 12));
        assert!(named.0.is_disjoint(&new), "all places are taken");
        named.name(&new, || endpoints(NAMED / 2..NAMED + 12));
        assert!(named.0.is_superset(&new));
        assert!(named.0.len() <= NAMED);
    }
}
