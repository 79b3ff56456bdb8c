//! Per-namespace resource usage for quotas.

use guideway_resources::object::ObjectKey;
use guideway_resources::quota::Measure;
use imbl::OrdMap;

/// Usage per object, per namespace and in total. Zero amounts have no entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Usage {
    /// Indexed by [`slot`].
    of_object: OrdMap<ObjectKey, [u64; 6]>,
    /// The empty name stands for all namespaces together.
    of_namespace: OrdMap<(String, Measure), u64>,
}

impl Usage {
    /// A namespace's usage, or the cluster's for the empty name.
    pub fn of_namespace(&self, namespace: &str, measure: Measure) -> u64 {
        self.of_namespace
            .get(&(namespace.to_owned(), measure))
            .copied()
            .unwrap_or(0)
    }

    /// One object's contribution to a measure.
    pub fn of_object(&self, key: &ObjectKey, measure: Measure) -> u64 {
        self.of_object.get(key).map_or(0, |amounts| amounts[slot(measure)])
    }

    /// Sets an object's usage, and returns whether it changed.
    pub fn set(&mut self, key: &ObjectKey, measure: Measure, amount: u64) -> bool {
        let mut amounts = self.of_object.get(key).copied().unwrap_or_default();
        let before = std::mem::replace(&mut amounts[slot(measure)], amount);
        if before == amount {
            return false;
        }
        if amounts == [0; 6] {
            self.of_object.remove(key);
        } else {
            self.of_object.insert(key.clone(), amounts);
        }
        for namespace in [key.namespace.as_str(), ""] {
            match (self.of_namespace(namespace, measure) + amount).saturating_sub(before) {
                0 => self.of_namespace.remove(&(namespace.to_owned(), measure)),
                total => self.of_namespace.insert((namespace.to_owned(), measure), total),
            };
        }
        true
    }
}

fn slot(measure: Measure) -> usize {
    match measure {
        Measure::Count(_) => 0,
        Measure::LoadBalancers => 1,
        Measure::Objects => 2,
        Measure::Bytes => 3,
        Measure::PlanSize => 4,
        Measure::RangePorts => 5,
    }
}
