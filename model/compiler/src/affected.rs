//! Which routes and listeners a change of an object affects.

use std::collections::BTreeSet;

use guideway_resources::kind::Kind;
use guideway_resources::mirror::has_direct_return;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey, spec_equal};
use guideway_resources::resource::{Backend, Gateway};
use guideway_resources::settings::ForwardingMode;
use guideway_status::exposure;
use guideway_status::index::target_key;

use crate::view::CompilerView;

/// The parts of a plan that need recompiling.
#[derive(Debug, Default)]
pub struct Affected {
    /// Routes whose pool may have changed.
    pub routes: BTreeSet<ObjectKey>,
    /// Whether any listener's settings may have changed.
    pub listeners: bool,
}

impl Affected {
    /// Marks the dependents of a changed object.
    pub fn by_change(&mut self, state: &dyn CompilerView, old: Option<&Object>, new: Option<&Object>) {
        // Do not compare generations: the other state may be from another cluster.
        let same_spec = old
            .zip(new)
            .is_some_and(|(old, new)| old.meta().uid == new.meta().uid && spec_equal(old, new))
            && !guideway_status::loopback::restrictions_differ(state.level(), old, new);
        if let (Some(Object::Service(old)), Some(Object::Service(new))) = (old, new) {
            self.listeners |= old.source_ranges() != new.source_ranges();
            if has_direct_return(old) != has_direct_return(new) {
                self.by_backend(state, &Name::of(&new.metadata).key(Kind::Service));
            }
        }
        if let (Some(Object::Gateway(old)), Some(Object::Gateway(new))) = (old, new) {
            let [old, new] = [old, new].map(|gateway| gateway.metadata.annotations.get(Gateway::IPV4_ONLY));
            self.listeners |= old != new;
        }
        if let (Some(Object::Backend(old)), Some(new @ Object::Backend(backend))) = (old, new) {
            let writer = |backend: &Backend| backend.status.writer.as_ref().and_then(|writer| writer.endpoint);
            if writer(old) != writer(backend) {
                self.by_backend(state, &new.key());
            }
        }
        // Steering is in the status of a Rebalance, and most reports leave it as it is.
        let steering = [old, new].map(|object| match object {
            Some(Object::Rebalance(rebalance)) if rebalance.steering().next().is_some() => {
                Some((rebalance.route(), rebalance.steering().collect::<Vec<_>>()))
            }
            _ => None,
        });
        if steering[0] != steering[1] {
            self.routes
                .extend(steering.into_iter().flatten().map(|(route, _)| route));
        }
        for object in old.into_iter().chain(new) {
            self.by_object(state, object, same_spec);
        }
    }

    /// Marks the dependents of a DNS name whose addresses changed.
    pub fn by_name(&mut self, state: &dyn CompilerView, hostname: &str) {
        let hostname = guideway_resources::srv::lookup_key_of(hostname).to_owned();
        for backend in state.index().backends_of_hostname.of(&hostname) {
            self.by_backend(state, &backend.key(Kind::Backend));
        }
        for service in state.index().services_of_hostname.of(&hostname) {
            self.by_backend(state, &service.key(Kind::Service));
        }
    }

    /// Marks the routes whose endpoints must not be addresses of nodes or pools, after those addresses have changed.
    pub fn by_cluster_addresses(&mut self, state: &dyn CompilerView) {
        for policy in exposure::policies(state, None) {
            if policy.spec.endpoint_addresses.is_some() && !policy.spec.allow_node_endpoints {
                self.by_backends_in(state, &policy.metadata.namespace);
            }
        }
    }

    /// Marks the dependents of one version of a changed object. `same_spec` means that only status or metadata changed.
    fn by_object(&mut self, state: &dyn CompilerView, object: &Object, same_spec: bool) {
        let key = object.key();
        match object {
            Object::EndpointSlice(slice) => {
                if let Some(service) = slice.service_name() {
                    let service = Name::new(&key.namespace, service);
                    self.by_backend(state, &service.key(Kind::Service));
                }
            }
            Object::Endpoints(_) => self.by_backend(state, &Name::of_key(&key).key(Kind::Service)),
            // The version of a certificate is that of its Secret.
            Object::Secret(_) | Object::ConfigMap(_) => {
                for user in state.index().users_of_certificate.of(&key) {
                    self.by_user(state, user);
                }
            }
            _ if same_spec => {}
            Object::TcpRoute(_) | Object::UdpRoute(_) | Object::TlsRoute(_) => {
                self.routes.insert(key);
            }
            Object::Service(_) => self.by_backend(state, &key),
            Object::Backend(backend) => {
                self.by_backend(state, &key);
                self.by_drained(state, backend);
            }
            Object::Drain(drain) => self.routes.extend(state.routes_of_drain(drain)),
            Object::ReferenceGrant(_) => {
                for referrer in state.index().referrers_of_namespace.of(&key.namespace) {
                    self.by_user(state, referrer);
                }
            }
            Object::Gateway(_) | Object::ListenerSet(_) | Object::ClientTrafficPolicy(_) | Object::ResourceQuota(_) => {
                self.listeners = true
            }
            Object::ExposurePolicy(policy) => {
                if policy.spec.endpoint_addresses.is_some() {
                    self.by_backends_in(state, &key.namespace);
                }
                // A route's own policy may name the address of its probes.
                if policy.spec.forwarding_modes.is_some() || policy.spec.endpoint_addresses.is_some() {
                    self.by_default_mode(state, Some(&key.namespace));
                }
            }
            Object::IpAddressPool(pool) => {
                self.by_cluster_addresses(state);
                if pool.spec.default_forwarding_mode != ForwardingMode::Proxy {
                    self.by_default_mode(state, None);
                }
            }
            Object::BackendTlsPolicy(_) | Object::BackendTrafficPolicy(_) => self.by_policy(state, object),
            Object::Namespace(_)
            | Object::GatewayClass(_)
            | Object::Role(_)
            | Object::ClusterRole(_)
            | Object::RoleBinding(_)
            | Object::ClusterRoleBinding(_)
            | Object::KubernetesSource(_)
            | Object::OidcProvider(_)
            | Object::ExposedService(_)
            | Object::FloatingAddress(_)
            | Object::AcmeIssuer(_)
            | Object::AcmeCertificate(_)
            | Object::Ban(_)
            | Object::Rebalance(_)
            | Object::ApiToken(_) => {}
        }
    }

    /// Marks the dependents of `user`, which references a changed object.
    fn by_user(&mut self, state: &dyn CompilerView, user: &ObjectKey) {
        match user.kind {
            Kind::Gateway | Kind::ListenerSet | Kind::ClientTrafficPolicy => self.listeners = true,
            Kind::TcpRoute | Kind::UdpRoute | Kind::TlsRoute => {
                self.routes.insert(user.clone());
            }
            _ => {
                if let Some(policy) = state.get(user) {
                    self.by_policy(state, policy);
                }
            }
        }
    }

    fn by_policy(&mut self, state: &dyn CompilerView, object: &Object) {
        let Some(policy) = object.as_policy() else { return };
        for target in policy.targets {
            match target_key(target, &policy.metadata.namespace) {
                Some(key) if matches!(key.kind, Kind::Service | Kind::Backend) => self.by_backend(state, &key),
                Some(key) => {
                    self.routes.insert(key);
                }
                None => {}
            }
        }
    }

    /// Marks routes that reach a drained Backend's endpoints through other objects, since the drain applies there too.
    fn by_drained(&mut self, state: &dyn CompilerView, backend: &Backend) {
        let mut drains = state.index().drains_of_backend.iter_of(&Name::of(&backend.metadata));
        if drains.next().is_some() {
            for (address, _) in state.endpoints_of_backend(backend) {
                self.routes.extend(state.routes_of_endpoint(address));
            }
        }
    }

    fn by_default_mode(&mut self, state: &dyn CompilerView, namespace: Option<&str>) {
        for kind in [Kind::TcpRoute, Kind::UdpRoute, Kind::TlsRoute] {
            self.routes.extend(state.list(kind, namespace, None).map(Object::key));
        }
    }

    fn by_backends_in(&mut self, state: &dyn CompilerView, namespace: &str) {
        for kind in [Kind::Service, Kind::Backend] {
            for backend in state.list(kind, Some(namespace), None) {
                self.by_backend(state, &backend.key());
            }
        }
    }

    fn by_backend(&mut self, state: &dyn CompilerView, backend: &ObjectKey) {
        self.routes.extend(state.index().routes_of_backend.of(backend).cloned());
    }
}
