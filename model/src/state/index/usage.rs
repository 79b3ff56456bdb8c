//! What each namespace stores, in the measures that quotas limit.

use std::fmt;

use imbl::OrdMap;

use crate::kind::Kind;
use crate::object::{Object, ObjectKey};
use crate::resource::ServiceType;
use crate::state::subresources;

/// Something that is counted for a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Measure {
    Count(Kind),
    LoadBalancers,
    Objects,
    /// JSON of the objects without their status.
    Bytes,
    /// Endpoints summed over routes, and a fixed amount for each route's table.
    PlanSize,
    /// Ports of port ranges, summed over their targets.
    RangePorts,
}

impl Measure {
    /// The measure with this name in a ResourceQuota.
    pub(crate) fn named(name: &str) -> Option<Measure> {
        let resource = match name {
            "services" | "secrets" | "configmaps" | "resourcequotas" => name,
            _ => name.strip_prefix("count/").unwrap_or_default(),
        };
        let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
        let kind = Kind::by_resource(group, plural).filter(|kind| kind.info().namespaced);
        let mut others = [
            Measure::LoadBalancers,
            Measure::Objects,
            Measure::Bytes,
            Measure::PlanSize,
            Measure::RangePorts,
        ]
        .into_iter();
        kind.map(Measure::Count)
            .or_else(|| others.find(|measure| measure.to_string() == name))
    }
}

impl fmt::Display for Measure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Measure::Count(kind) if kind.info().group.is_empty() => write!(f, "count/{}", kind.info().plural),
            Measure::Count(kind) => write!(f, "count/{}.{}", kind.info().plural, kind.info().group),
            Measure::LoadBalancers => f.write_str("services.loadbalancers"),
            Measure::Objects => f.write_str("guideway.dev/objects"),
            Measure::Bytes => f.write_str("guideway.dev/bytes"),
            Measure::RangePorts => f.write_str("guideway.dev/range-ports"),
            Measure::PlanSize => f.write_str("guideway.dev/plan-size"),
        }
    }
}

/// What an object counts for by itself.
pub(crate) fn measures(object: &Object) -> [(Measure, u64); 5] {
    // Without what the cluster changes by itself, so that an object measures the same before and after it is stored.
    let mut bare = subresources::with_fresh_status(object.clone());
    let meta = bare.meta_mut();
    (meta.resource_version, meta.generation, meta.creation_timestamp) = (0, 0, None);
    meta.uid.0.clear();
    let bytes = serde_json::to_vec(&bare).map_or(0, |json| json.len() as u64);
    let range_ports = match object {
        Object::ClientTrafficPolicy(policy) => {
            policy.spec.port_range.map_or(0, |range| range.ports().len()) * policy.spec.target_refs.len()
        }
        _ => 0,
    };
    let is_balanced =
        matches!(object, Object::Service(service) if service.spec.service_type == ServiceType::LoadBalancer);
    [
        (Measure::Count(object.kind()), 1),
        (Measure::LoadBalancers, u64::from(is_balanced)),
        (Measure::Objects, 1),
        (Measure::Bytes, bytes),
        (Measure::RangePorts, range_ports as u64),
    ]
}

/// Amounts by object, by namespace and in all. Amounts of 0 have no entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Usage {
    /// By [`slot`].
    of_object: OrdMap<ObjectKey, [u64; 6]>,
    /// The empty name stands for all namespaces together.
    of_namespace: OrdMap<(String, Measure), u64>,
}

impl Usage {
    /// What a namespace uses; all of them together for the empty name.
    pub(crate) fn of_namespace(&self, namespace: &str, measure: Measure) -> u64 {
        self.of_namespace
            .get(&(namespace.to_owned(), measure))
            .copied()
            .unwrap_or(0)
    }

    pub(crate) fn of_object(&self, key: &ObjectKey, measure: Measure) -> u64 {
        self.of_object.get(key).map_or(0, |amounts| amounts[slot(measure)])
    }

    /// Sets what an object counts for; returns whether that is a change.
    pub(in crate::state) fn set(&mut self, key: &ObjectKey, measure: Measure, amount: u64) -> bool {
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
