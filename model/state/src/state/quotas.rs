//! ResourceQuotas and default limits: a write that would take a namespace past one is refused.
//!
//! Only growth is checked, so what is stored above a limit keeps working and can shrink. Cluster-scoped objects, Drains among them, and
//! deletes are never limited.

use std::collections::{BTreeMap, BTreeSet};

use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::quota::{Measure, RuntimeMeasure};
use guideway_resources::resource::{AnyRoute, ResourceQuota, ResourceQuotaStatus, ServiceType};
use guideway_status::index::backend_key;
use guideway_status::view::StateView;

use super::{State, subresources};
use crate::outcome::Refusal;

/// A route's fixed contribution to the plan size: its table takes about as much memory as this many endpoints.
const ROUTE_SIZE: u64 = 64;

/// Each measure's default limit per namespace, and its cluster-wide limit.
const DEFAULTS: [(Measure, u64, u64); 4] = [
    (Measure::Objects, 50_000, State::OBJECTS_KEPT as u64),
    (Measure::Bytes, 64 << 20, 1 << 30),
    (Measure::PlanSize, 1_000_000, 4_000_000),
    (Measure::RangePorts, 50_000, 500_000),
];

/// The namespace whose share something uses, given those of its users. What several have in common is charged to `*`, so that none of
/// them can starve it.
pub(super) fn charged_namespace<'a>(mut namespaces: impl Iterator<Item = &'a str>) -> &'a str {
    let first = namespaces.next();
    first
        .filter(|first| namespaces.all(|other| other == *first))
        .unwrap_or("*")
}

impl State {
    /// Room beyond [`State::OBJECTS_KEPT`] for cluster-scoped objects, so that tenants cannot keep an operator from creating a Drain.
    const RESERVED_OBJECTS: usize = 10_000;

    /// How many objects there may be before one of this kind is refused.
    pub(super) fn object_limit(&self, kind: Kind) -> usize {
        let is_reserved = self.level >= level::TENANCY && !kind.info().namespaced;
        // Programs create Bans in numbers, and must not use up the reserve either.
        let reserve = State::RESERVED_OBJECTS / if kind == Kind::Ban { 2 } else { 1 };
        State::OBJECTS_KEPT + if is_reserved { reserve } else { 0 }
    }

    /// Checks a create (`stored` is `None`) or a replace.
    pub(super) fn admit_usage(&self, object: &Object, stored: Option<&Object>) -> Result<(), Refusal> {
        let key = object.key();
        // A quota must be writable in a full namespace, or no limit could be raised.
        if self.level < level::TENANCY || !key.kind.info().namespaced || key.kind == Kind::ResourceQuota {
            return Ok(());
        }
        let own = measures(object).into_iter();
        let own = own.map(|(measure, amount)| {
            (
                &key.namespace,
                measure,
                amount.saturating_sub(self.index.usage.of_object(&key, measure)),
            )
        });
        let plan = self.plan_growth(object, stored);
        let plan = plan
            .iter()
            .map(|(namespace, growth)| (namespace, Measure::PlanSize, *growth));
        for (namespace, measure, growth) in own.chain(plan).filter(|(_, _, growth)| *growth > 0) {
            // Routes elsewhere cannot keep a namespace from adding endpoints; only the cluster's limit bounds those.
            let scopes = (*namespace == key.namespace)
                .then_some(namespace.as_str())
                .into_iter()
                .chain([""]);
            if let Some(message) = scopes.into_iter().find_map(|scope| self.excess(scope, measure, growth)) {
                return Err(Refusal::Forbidden {
                    key: key.clone(),
                    message,
                });
            }
        }
        Ok(())
    }

    /// An error message if a namespace, or the cluster for the empty name, has no room for `growth`.
    fn excess(&self, namespace: &str, measure: Measure, growth: u64) -> Option<String> {
        let default = DEFAULTS.iter().find(|(limited, ..)| *limited == measure);
        let quotas = self.quotas(namespace).flat_map(|quota| {
            let limits = quota.limits().filter(|(_, limited, _)| *limited == measure);
            limits.map(|(_, _, limit)| (limit, &quota.metadata.name))
        });
        let (limit, what, remedy) = match quotas.min() {
            _ if namespace.is_empty() => (default?.2, "the cluster's limit".to_owned(), ""),
            Some((limit, name)) => (
                limit,
                format!("quota: {name}"),
                ", or ask an administrator to raise the quota",
            ),
            None => (
                default?.1,
                "the default limit of a namespace".to_owned(),
                ", or ask an administrator for a ResourceQuota with a higher limit",
            ),
        };
        let used = self.index.usage.of_namespace(namespace, measure);
        (used + growth > limit).then(|| {
            format!(
                "exceeded {what}, requested: {measure}={growth}, used: {measure}={used}, limited: {measure}={limit}; delete \
                 objects that are not needed{remedy}"
            )
        })
    }

    /// The limit of a namespace's plan size.
    pub(super) fn plan_size_limit(&self, namespace: &str) -> Option<u64> {
        let limits = self.quotas(namespace).flat_map(ResourceQuota::limits);
        let quotas = limits.filter(|(_, measure, _)| *measure == Measure::PlanSize);
        let default = DEFAULTS.iter().find(|(measure, ..)| *measure == Measure::PlanSize);
        quotas
            .map(|(_, _, limit)| limit)
            .min()
            .or(default.map(|(_, limit, _)| *limit))
    }

    pub(super) fn quotas<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a ResourceQuota> {
        self.list(Kind::ResourceQuota, Some(namespace), None)
            .filter_map(|object| match object {
                Object::ResourceQuota(quota) => Some(&**quota),
                _ => None,
            })
    }

    /// How much a write raises each namespace's plan size. Computed without building pools, which is the expensive
    /// part.
    fn plan_growth(&self, object: &Object, stored: Option<&Object>) -> BTreeMap<String, u64> {
        let mut growth = BTreeMap::new();
        if let Some(route) = object.as_route() {
            let before = self.index.usage.of_object(&object.key(), Measure::PlanSize);
            growth.insert(
                route.metadata.namespace.clone(),
                self.plan_size(&route).saturating_sub(before),
            );
        }
        let Some((backend, count)) = contribution(object) else {
            return growth;
        };
        let before = stored.and_then(contribution).filter(|(other, _)| *other == backend);
        let more = count.saturating_sub(before.map_or(0, |(_, count)| count));
        let routes = self.index.routes_of_backend.iter_of(&backend).filter(|_| more > 0);
        for route in routes.filter_map(|key| self.route(key)) {
            let references = backends(&route).filter(|key| *key == backend).count() as u64;
            *growth.entry(route.metadata.namespace.clone()).or_default() += more * references;
        }
        growth
    }

    fn plan_size(&self, route: &AnyRoute<'_>) -> u64 {
        let holders = backends(route).flat_map(|backend| {
            let name = Name::of_key(&backend);
            let mut holders = vec![backend];
            if holders[0].kind == Kind::Service {
                holders.extend(
                    self.index
                        .slices_of_service
                        .of(&name)
                        .map(|slice| slice.key(Kind::EndpointSlice)),
                );
                holders.push(name.key(Kind::Endpoints));
            }
            holders
        });
        let counts = holders.filter_map(|key| contribution(self.get(&key)?));
        ROUTE_SIZE + counts.map(|(_, count)| count).sum::<u64>()
    }

    /// Updates an object's usage, and queues status updates for the affected quotas.
    pub(super) fn measure(&mut self, key: &ObjectKey, now: Option<&Object>, dirty_status: &mut BTreeSet<ObjectKey>) {
        if !key.kind.info().namespaced {
            return;
        }
        let gone = [
            Measure::Count(key.kind),
            Measure::LoadBalancers,
            Measure::Objects,
            Measure::Bytes,
            Measure::RangePorts,
        ];
        for (measure, amount) in now.map_or(gone.map(|measure| (measure, 0)), measures) {
            self.record(key, measure, amount, dirty_status);
        }
    }

    /// Updates the plan size of routes, and queues status updates for the affected quotas.
    pub(super) fn measure_routes(&mut self, routes: &BTreeSet<ObjectKey>, dirty_status: &mut BTreeSet<ObjectKey>) {
        for key in routes
            .iter()
            .filter(|key| matches!(key.kind, Kind::TcpRoute | Kind::UdpRoute | Kind::TlsRoute))
        {
            let size = self.route(key).map_or(0, |route| self.plan_size(&route));
            self.record(key, Measure::PlanSize, size, dirty_status);
        }
    }

    fn record(&mut self, key: &ObjectKey, measure: Measure, amount: u64, dirty_status: &mut BTreeSet<ObjectKey>) {
        if self.index.usage.set(key, measure, amount) {
            dirty_status.extend(
                self.list(Kind::ResourceQuota, Some(&key.namespace), None)
                    .map(Object::key),
            );
        }
    }

    pub(super) fn quota_status(&self, quota: &ResourceQuota) -> ResourceQuotaStatus {
        let mut status = ResourceQuotaStatus::default();
        for (name, measure, limit) in quota.limits() {
            let used = self.index.usage.of_namespace(&quota.metadata.namespace, measure);
            status.hard.insert(name.clone(), limit.to_string());
            status.used.insert(name.clone(), used.to_string());
        }
        if self.level < level::TENANT_ISOLATION {
            return status;
        }
        for measure in RuntimeMeasure::ALL {
            let Some(limit) = quota.runtime_limit(measure) else {
                continue;
            };
            status.hard.insert(measure.name().to_owned(), limit.to_string());
            if measure == RuntimeMeasure::Addresses {
                let used = self.addresses_of_namespace(&quota.metadata.namespace).len();
                status.used.insert(measure.name().to_owned(), used.to_string());
            }
        }
        status
    }
}

fn backends<'a>(route: &'a AnyRoute<'_>) -> impl Iterator<Item = ObjectKey> + 'a {
    let references = route.spec.backend_refs().iter();
    references.filter_map(|backend| backend_key(backend, &route.metadata.namespace))
}

/// The Service or Backend to which an object gives endpoints, and how many. A hostname counts as one.
fn contribution(object: &Object) -> Option<(ObjectKey, u64)> {
    let name = Name::of(object.meta());
    let (backend, count) = match object {
        Object::Backend(backend) => (name.key(Kind::Backend), backend.spec.endpoints.len()),
        Object::Endpoints(endpoints) => (name.key(Kind::Service), endpoints.addresses().count()),
        Object::EndpointSlice(slice) => {
            let service = Name::new(&name.namespace, slice.service_name()?);
            (service.key(Kind::Service), slice.endpoints.len())
        }
        _ => return None,
    };
    Some((backend, count as u64))
}

/// An object's own usage.
pub(crate) fn measures(object: &Object) -> [(Measure, u64); 5] {
    // Omit server-managed fields, so that the size is the same before and after the object is stored.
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
