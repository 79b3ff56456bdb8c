//! Reports work that waits because its namespace has used up its share of the slots.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

guideway_metrics::declare! {
    /// Every metric of this module.
    const ALL = [];

    CHECKS: Gauge("guideway_node_checks_overdue", Count, ["namespace"]) =
        "Health check probes and agent polls that have waited more than 100 ms for a slot";
    LOOKUPS: Gauge("guideway_node_lookups_overdue", Count, ["namespace"]) =
        "DNS lookups of endpoint hostnames that have waited more than 1 s for a slot";
}

/// The shortest time between two warnings about one kind of work.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A gauge by namespace, and a warning in the log.
pub(crate) struct Overdue {
    metric: &'static str,
    work: &'static str,
    /// The namespaces whose gauge is not zero.
    namespaces: BTreeSet<String>,
    warned: Option<Instant>,
}

impl Overdue {
    pub(crate) fn of_checks() -> Overdue {
        Overdue::new(CHECKS.name, "health checks")
    }

    pub(crate) fn of_lookups() -> Overdue {
        Overdue::new(LOOKUPS.name, "DNS lookups")
    }

    fn new(metric: &'static str, work: &'static str) -> Overdue {
        Overdue {
            metric,
            work,
            namespaces: BTreeSet::new(),
            warned: None,
        }
    }

    /// Sets how much is overdue in each namespace.
    pub(crate) fn set(&mut self, counts: BTreeMap<String, usize>) {
        self.namespaces.extend(counts.keys().cloned());
        for namespace in &self.namespaces {
            let count = counts.get(namespace).copied().unwrap_or(0);
            metrics::gauge!(self.metric, "namespace" => namespace.clone()).set(count as f64);
        }
        if let Some((namespace, count)) = counts.iter().max_by_key(|(_, count)| **count)
            && self.warned.is_none_or(|warned| warned.elapsed() >= WARNING_INTERVAL)
        {
            self.warned = Some(Instant::now());
            tracing::warn!(
                namespace,
                count,
                "{} are late because the namespace's share of the slots is taken; remove what does not answer, or shorten its timeout",
                self.work
            );
        }
        self.namespaces = counts.into_keys().collect();
    }
}

pub(super) fn describe() {
    guideway_metrics::describe(ALL);
}
