//! The labels of per-session metrics, with a quota of label sets for each namespace.
//!
//! The recorder keeps a series until the process ends, so renamed routes and replaced endpoints would grow it without
//! bound. Beyond its quota, a namespace's new label sets are aggregated into one.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, Hash, RandomState};
use std::net::SocketAddr;
use std::sync::{LazyLock, Mutex, PoisonError};

use metrics::Label;

use crate::counters::Names;
use crate::shares::Shares;

/// The label value beyond the quota. No object can have this name.
const OTHER: &str = "_other";
/// Listener and route pairs per namespace: more than the routes that the default plan size allows.
const MAX_LISTENERS: usize = 16_384;
/// Route and endpoint pairs per namespace.
const MAX_ENDPOINTS: usize = 65_536;

// Process-wide, like the recorder.
static LISTENERS: LazyLock<LabelSets> = LazyLock::new(LabelSets::default);
static ENDPOINTS: LazyLock<LabelSets> = LazyLock::new(LabelSets::default);

/// The hashes of each namespace's label sets. None is removed, so a gauge rises and falls under the same labels.
#[derive(Default)]
struct LabelSets {
    hasher: RandomState,
    known: Mutex<BTreeMap<String, BTreeSet<u64>>>,
}

pub(crate) fn listener_labels(names: &Names) -> Vec<Label> {
    let (name, namespace) = (&*names.listener, names.namespace());
    let key = (&name.namespace, &name.gateway, &name.listener, &names.route);
    let (gateway, listener, route) = if LISTENERS.admit(namespace, key, MAX_LISTENERS) {
        (name.gateway.clone(), name.listener.clone(), names.route.to_string())
    } else {
        (OTHER.to_owned(), OTHER.to_owned(), format!("{namespace}/{OTHER}"))
    };
    vec![
        Label::new("namespace", name.namespace.clone()),
        Label::new("gateway", gateway),
        Label::new("listener", listener),
        Label::new("route", route),
    ]
}

/// The labels `route` and `endpoint`. `route` is a `namespace/name`.
pub fn endpoint_labels(route: &str, endpoint: SocketAddr) -> Vec<Label> {
    let namespace = route.split_once('/').map_or("", |(namespace, _)| namespace);
    let (route, endpoint) = if ENDPOINTS.admit(namespace, (route, endpoint), MAX_ENDPOINTS) {
        (route.to_owned(), endpoint.to_string())
    } else {
        (format!("{namespace}/{OTHER}"), OTHER.to_owned())
    };
    vec![Label::new("route", route), Label::new("endpoint", endpoint)]
}

impl LabelSets {
    fn admit(&self, namespace: &str, labels: impl Hash, quota: usize) -> bool {
        let hash = self.hasher.hash_one(labels);
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let own = known.entry(namespace.to_owned()).or_default();
        if own.len() < quota {
            own.insert(hash);
        } else if !own.contains(&hash) {
            Shares::count_exceeded("metric_labels", namespace);
            return false;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::traffic::tests::names_of as names;

    #[test]
    fn label_sets_beyond_the_quota_are_aggregated() {
        let route = |route: &str| listener_labels(&names(route))[3].value().to_owned();
        (0..MAX_LISTENERS).for_each(|number| drop(route(&format!("churn/{number}"))));
        let routes = ["churn/new", "churn/0", "calm/new"].map(route);
        assert_eq!(routes, ["churn/_other", "churn/0", "calm/new"]);

        let endpoint = |route, bits| endpoint_labels(route, (Ipv4Addr::from_bits(bits), 80).into())[1].clone();
        (1..)
            .take(MAX_ENDPOINTS)
            .for_each(|bits| drop(endpoint("churn/0", bits)));
        let endpoints = [endpoint("churn/0", 0), endpoint("churn/0", 1), endpoint("calm/0", 0)];
        assert_eq!(
            endpoints.each_ref().map(Label::value),
            [OTHER, "0.0.0.1:80", "0.0.0.0:80"]
        );
    }
}
