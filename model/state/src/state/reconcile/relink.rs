//! Finds the dependents of a changed object.

use std::net::IpAddr;

use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::AnyRoute;
use guideway_resources::{level, parts};
use guideway_status::index::{backend_key, target_key};
use guideway_status::view::StateView;

use super::Work;
use crate::state::State;

impl State {
    /// Updates an object's index edges, and queues its dependents.
    #[expect(clippy::too_many_lines, reason = "one arm per kind")]
    pub(super) fn relink(&mut self, key: &ObjectKey, before: Option<&Object>, now: Option<&Object>, work: &mut Work) {
        self.index.relink(before, now);
        work.port_ranges |= self.index.port_ranges.relink(key, now);
        self.measure(key, now, &mut work.dirty_status);
        work.dirty_status.insert(key.clone());
        let generation = |object: &Object| (object.meta().uid.clone(), object.meta().generation);
        let same_spec = before.map(generation) == now.map(generation)
            && !guideway_status::loopback::restrictions_differ(self.level, before, now)
            && !self.sites_differ(before, now);
        self.queue_drain_status(before, now, work);
        match key.kind {
            Kind::Namespace => {
                let labels = |object: &Object| object.meta().labels.clone();
                if before.map(labels) != now.map(labels) {
                    self.queue_namespace_dependents(&key.name, work);
                }
            }
            Kind::EndpointSlice => {
                for object in before.into_iter().chain(now) {
                    if let Object::EndpointSlice(slice) = object
                        && let Some(service) = slice.service_name()
                    {
                        work.dirty_status
                            .insert(Name::new(&key.namespace, service).key(Kind::Service));
                    }
                }
            }
            Kind::Endpoints => {
                work.dirty_status.insert(Name::of_key(key).key(Kind::Service));
            }
            // Status changes count too, because the phase decides whether sessions are closed.
            Kind::Drain => {
                work.dirty_drains.insert(key.clone());
            }
            _ if same_spec => {}
            Kind::Service | Kind::Backend => {
                if key.kind == Kind::Backend {
                    self.queue_backend_drains(&Name::of_key(key), work);
                }
                work.dirty_status.extend(self.index.routes_of_backend.of(key).cloned());
                self.queue_policy_status(key, work);
            }
            Kind::Secret | Kind::ConfigMap => {
                let users = self.index.users_of_certificate.of(key);
                self.depend_on_certificate(users, work);
            }
            Kind::GatewayClass => {
                let gateways = self.index.gateways_of_class.of(&key.name);
                work.dirty_claims
                    .extend(gateways.map(|gateway| gateway.key(Kind::Gateway)));
            }
            Kind::Gateway | Kind::ListenerSet => {
                self.queue_set_status(key, work);
                work.dirty_claims.insert(key.clone());
            }
            Kind::TcpRoute | Kind::UdpRoute | Kind::TlsRoute => {
                work.reattach.insert(key.clone());
                self.queue_policy_status(key, work);
                for route in before.into_iter().chain(now).filter_map(Object::as_route) {
                    self.queue_backend_policy_status(&route, work);
                }
            }
            Kind::ReferenceGrant => {
                let referrers = self.index.referrers_of_namespace.of(&key.namespace);
                self.depend_on_certificate(referrers, work);
            }
            Kind::BackendTlsPolicy | Kind::ClientTrafficPolicy | Kind::BackendTrafficPolicy => {
                for policy in before.into_iter().chain(now).filter_map(Object::as_policy) {
                    let targets = policy.targets.iter();
                    for target in targets.filter_map(|target| target_key(target, &key.namespace)) {
                        self.queue_policy_status(&target, work);
                        if key.kind == Kind::ClientTrafficPolicy {
                            self.queue_claims(&target, work);
                        }
                        self.queue_target_status(key.kind, target, work);
                    }
                }
            }
            // Allocation has already dealt with them.
            Kind::IpAddressPool | Kind::FloatingAddress => {}
            // RBAC objects and tokens do not affect traffic.
            Kind::Role | Kind::ClusterRole | Kind::RoleBinding | Kind::ClusterRoleBinding | Kind::ApiToken => {}
            // They have no status, and each node compiles them apart from the plan.
            Kind::Ban => {}
            // The leader reports the status, and `Affected` follows the steering.
            Kind::Rebalance => {}
            // The leader reports the status, and listeners refer to the Secret.
            Kind::AcmeIssuer | Kind::AcmeCertificate => {}
            // Its objects are written by commands of their own.
            Kind::KubernetesSource | Kind::OidcProvider | Kind::ExposedService => {}
            // Admission, allocation and `Affected` deal with them.
            Kind::ResourceQuota | Kind::ExposurePolicy => {}
        }
    }

    /// Whether a Gateway's metadata has changed in a way that matters for its claims or its certificate.
    fn sites_differ(&self, before: Option<&Object>, now: Option<&Object>) -> bool {
        let marks = |object: &Object| {
            let previous = object.meta().annotations.get(parts::PREVIOUS_CERTIFICATE).cloned();
            (parts::owner(object), previous)
        };
        let is_gateway = now.is_some_and(|object| object.kind() == Kind::Gateway);
        is_gateway && self.level >= level::SHARED_SITES && before.map(marks) != now.map(marks)
    }

    /// Queues the claims of a ClientTrafficPolicy's target, which have the settings of a shared port.
    fn queue_claims(&self, target: &ObjectKey, work: &mut Work) {
        if self.level < level::SHARED_SITES || !self.index.ours.contains(target) {
            return;
        }
        work.dirty_claims.insert(target.clone());
        if target.kind == Kind::Gateway {
            let sets = self.index.sets_of_gateway.iter_of(&Name::of_key(target));
            work.dirty_claims.extend(sets.map(|set| set.key(Kind::ListenerSet)));
        }
    }

    /// Queues the Drains of a created, changed or deleted Backend.
    pub(super) fn queue_backend_drains(&self, backend: &Name, work: &mut Work) {
        for drain in self.index.drains_of_backend.of(backend) {
            work.dirty_drains.insert(drain.key.clone());
            work.dirty_status.insert(drain.key.clone());
        }
    }

    /// Queues the Drains of an object's old and new endpoints, whose status says whether the target exists.
    fn queue_drain_status(&self, before: Option<&Object>, now: Option<&Object>, work: &mut Work) {
        if let Some(object) = now.or(before).filter(|object| State::lists_endpoints(object.kind())) {
            self.queue_server_drains(Some(&object.meta().namespace), work);
        }
        if self.index.drains_of_ip.iter().next().is_none() {
            return;
        }
        for object in before.into_iter().chain(now) {
            let addresses: Vec<IpAddr> = match object {
                Object::EndpointSlice(slice) => {
                    let endpoints = slice.endpoints.iter();
                    endpoints.filter_map(|endpoint| slice.address(endpoint)).collect()
                }
                Object::Endpoints(endpoints) => endpoints.addresses().collect(),
                Object::Backend(backend) => {
                    let endpoints = self.endpoints_of_backend(backend).into_iter();
                    endpoints.map(|(address, _)| address.ip()).collect()
                }
                _ => return,
            };
            for ip in &addresses {
                let drains = self.index.drains_of_ip.of(ip);
                work.dirty_status.extend(drains.map(|drain| drain.key.clone()));
            }
        }
    }

    /// Queues the objects that namespace selectors may treat differently after a label change.
    fn queue_namespace_dependents(&self, namespace: &str, work: &mut Work) {
        let keys = |kind| self.list(kind, Some(namespace), None).map(Object::key);
        for kind in [Kind::TcpRoute, Kind::UdpRoute, Kind::TlsRoute] {
            work.reattach.extend(keys(kind));
        }
        work.dirty_claims.extend(keys(Kind::ListenerSet));
    }

    /// Queues the policies of `target`.
    pub(super) fn queue_policy_status(&self, target: &ObjectKey, work: &mut Work) {
        let policies = self.index.policies_of_target.iter_of(target);
        work.dirty_status.extend(policies.map(|policy| policy.key.clone()));
    }

    /// Queues the policies of a route's backends, whose status lists the Gateways that use them.
    pub(super) fn queue_backend_policy_status(&self, route: &AnyRoute<'_>, work: &mut Work) {
        for backend in route.spec.backend_refs() {
            if let Some(backend) = backend_key(backend, &route.metadata.namespace) {
                self.queue_policy_status(&backend, work);
            }
        }
    }

    /// Queues objects whose certificates or certificate grants may have changed.
    fn depend_on_certificate<'a>(&self, users: impl Iterator<Item = &'a ObjectKey>, work: &mut Work) {
        for user in users {
            if matches!(user.kind, Kind::Gateway | Kind::ListenerSet) {
                work.dirty_certificates.insert(user.clone());
            }
            if let Some(policy) = self.get(user).and_then(Object::as_policy) {
                for target in policy
                    .targets
                    .iter()
                    .filter_map(|target| target_key(target, &user.namespace))
                {
                    self.queue_target_status(user.kind, target, work);
                }
            }
            self.queue_set_status(user, work);
            work.dirty_status.insert(user.clone());
        }
    }

    /// Queues the objects that fail closed if a policy of `kind` on `target` cannot be enforced.
    fn queue_target_status(&self, kind: Kind, target: ObjectKey, work: &mut Work) {
        match kind {
            _ if !self.enforces_settings() => {}
            Kind::ClientTrafficPolicy => {
                self.queue_set_status(&target, work);
                work.dirty_status.insert(target);
            }
            Kind::BackendTlsPolicy => work
                .dirty_status
                .extend(self.index.routes_of_backend.of(&target).cloned()),
            _ => {}
        }
    }

    /// Queues a Gateway's ListenerSets, which inherit its `spec.tls` and its policies.
    pub(super) fn queue_set_status(&self, gateway: &ObjectKey, work: &mut Work) {
        if self.enforces_settings() && gateway.kind == Kind::Gateway {
            let sets = self.index.sets_of_gateway.iter_of(&Name::of_key(gateway));
            work.dirty_status.extend(sets.map(|set| set.key(Kind::ListenerSet)));
        }
    }
}
