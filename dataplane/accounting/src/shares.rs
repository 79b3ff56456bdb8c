//! Divides the entries of a bounded table between namespaces.

use std::collections::BTreeMap;

use guideway_plan::fair;

use crate::metrics::SHARE_EXCEEDED;

/// Counts each namespace's entries, and admits new ones by the dynamic threshold of [`fair::admits`].
#[derive(Debug)]
pub struct Shares {
    resource: &'static str,
    held: BTreeMap<String, usize>,
    free: usize,
}

impl Shares {
    /// One namespace can take `per_namespace` entries, and all together a quarter more. `resource` is a metric label.
    pub const fn new(resource: &'static str, per_namespace: usize) -> Shares {
        Shares {
            resource,
            held: BTreeMap::new(),
            free: per_namespace + per_namespace / 4,
        }
    }

    /// Takes an entry if the namespace's share allows, and otherwise counts the refusal.
    pub fn take(&mut self, namespace: &str) -> bool {
        self.take_leaving(namespace, 0)
    }

    /// Counts something that a namespace was refused because it has used up its share of `resource`.
    pub fn count_exceeded(resource: &'static str, namespace: &str) {
        Shares::add_exceeded(resource, namespace, 1);
    }

    /// [`Shares::count_exceeded`] for several refusals.
    pub fn add_exceeded(resource: &'static str, namespace: &str, refusals: u64) {
        metrics::counter!(SHARE_EXCEEDED.name, "resource" => resource, "namespace" => namespace.to_owned())
            .increment(refusals);
    }

    /// As [`Shares::take`], as if the table were smaller by `reserve`.
    pub(crate) fn take_leaving(&mut self, namespace: &str, reserve: usize) -> bool {
        if !fair::admits(self.held(namespace), self.free.saturating_sub(reserve)) {
            Shares::count_exceeded(self.resource, namespace);
            return false;
        }
        *self.held.entry(namespace.to_owned()).or_default() += 1;
        self.free -= 1;
        true
    }

    pub(crate) fn release(&mut self, namespace: &str) {
        let Some(held) = self.held.get_mut(namespace) else {
            return;
        };
        *held -= 1;
        self.free += 1;
        if *held == 0 {
            self.held.remove(namespace);
        }
    }

    pub(crate) fn held(&self, namespace: &str) -> usize {
        self.held.get(namespace).copied().unwrap_or(0)
    }
}

/// The namespace that is charged for a listener and a route's `namespace/name`: that of the route, if there is one.
pub(crate) fn charged<'a>(listener: &'a guideway_plan::plan::ListenerName, route: &'a str) -> &'a str {
    route
        .split_once('/')
        .map_or(&listener.namespace, |(namespace, _)| namespace)
}
