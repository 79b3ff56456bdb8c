//! The quantities that a ResourceQuota can limit.

use std::fmt;

use crate::kind::Kind;

/// A quantity that quotas can limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Measure {
    /// Objects of one kind.
    Count(Kind),
    /// Services of type LoadBalancer.
    LoadBalancers,
    /// Objects of all kinds.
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

/// A quantity that quotas limit when it is used, instead of when an object is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuntimeMeasure {
    /// Distinct floating addresses of Gateways and Services.
    Addresses,
    /// Concurrent TCP connections and UDP flows, on each node.
    Flows,
}

impl RuntimeMeasure {
    /// Every such measure.
    pub const ALL: [RuntimeMeasure; 2] = [RuntimeMeasure::Addresses, RuntimeMeasure::Flows];

    /// Its name in a ResourceQuota.
    pub fn name(self) -> &'static str {
        match self {
            RuntimeMeasure::Addresses => "guideway.dev/addresses",
            RuntimeMeasure::Flows => "guideway.dev/flows",
        }
    }
}
