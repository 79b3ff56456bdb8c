//! Dispatches status derivation by kind.

use std::sync::Arc;

use guideway_resources::meta::Timestamp;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::NamespacePhase;
use guideway_status::condition::Stamp;
use guideway_status::owner::Owner;
use guideway_status::{
    backend, backend_tls, backend_traffic, class, client_traffic, drain, floating_address, gateway, listener_set,
    route, service,
};

use crate::state::State;
use crate::state::batch::Batch;

/// The object with `$status` in place of its own, if they differ; an object is copied only then.
macro_rules! replaced {
    ($kind:ident, $object:expr, $status:expr) => {{
        let status = $status;
        (status != $object.status).then(|| {
            let mut object = Arc::clone($object);
            Arc::make_mut(&mut object).status = status;
            Object::$kind(object)
        })
    }};
}

impl State {
    /// The object with its derived status, if that differs from the one it has.
    pub(crate) fn with_derived_status(&self, object: &Object) -> Option<Object> {
        let stamp = Stamp {
            generation: object.meta().generation,
            now: Timestamp::from(self.time()),
        };
        match object {
            Object::Namespace(namespace) => {
                let mut status = namespace.status.clone();
                status.phase = Some(NamespacePhase::Active);
                replaced!(Namespace, namespace, status)
            }
            Object::Service(service) => replaced!(Service, service, service::derive(self, service, stamp)),
            Object::GatewayClass(class) if class::is_ours(class) => {
                replaced!(GatewayClass, class, class::derive(self, class, stamp))
            }
            Object::Gateway(gateway) => {
                let owner = Owner::of(self, &object.key())?;
                replaced!(Gateway, gateway, gateway::derive(self, &owner, stamp))
            }
            Object::ListenerSet(set) => {
                let owner = Owner::of(self, &object.key())?;
                replaced!(ListenerSet, set, listener_set::derive(self, set, &owner, stamp))
            }
            Object::Backend(backend) => replaced!(Backend, backend, backend::derive(self, backend, stamp)),
            Object::Drain(drain) => replaced!(Drain, drain, drain::derive(self, drain, stamp)),
            Object::BackendTlsPolicy(policy) => {
                replaced!(BackendTlsPolicy, policy, backend_tls::derive(self, policy, stamp))
            }
            Object::ClientTrafficPolicy(policy) => {
                replaced!(ClientTrafficPolicy, policy, client_traffic::derive(self, policy, stamp))
            }
            Object::BackendTrafficPolicy(policy) => {
                replaced!(
                    BackendTrafficPolicy,
                    policy,
                    backend_traffic::derive(self, policy, stamp)
                )
            }
            Object::ResourceQuota(quota) => replaced!(ResourceQuota, quota, self.quota_status(quota)),
            Object::IpAddressPool(pool) => replaced!(IpAddressPool, pool, floating_address::derive_pool(self, pool)),
            Object::FloatingAddress(stored) => {
                let derived = floating_address::derive(self, stored, stamp)?;
                (derived != **stored).then(|| Object::FloatingAddress(Arc::new(derived)))
            }
            Object::TcpRoute(_) | Object::UdpRoute(_) | Object::TlsRoute(_) => {
                self.route_with_derived_status(object, stamp)
            }
            Object::Secret(_)
            | Object::ConfigMap(_)
            | Object::KubernetesSource(_)
            | Object::OidcProvider(_)
            | Object::ExposedService(_)
            | Object::EndpointSlice(_)
            | Object::Endpoints(_)
            | Object::ExposurePolicy(_)
            | Object::ReferenceGrant(_)
            | Object::GatewayClass(_)
            | Object::Role(_)
            | Object::ClusterRole(_)
            | Object::RoleBinding(_)
            | Object::ClusterRoleBinding(_)
            | Object::AcmeIssuer(_)
            | Object::AcmeCertificate(_)
            | Object::Ban(_)
            | Object::Rebalance(_)
            | Object::ApiToken(_) => None,
        }
    }

    fn route_with_derived_status(&self, object: &Object, stamp: Stamp) -> Option<Object> {
        let route = object.as_route()?;
        let status = route::derive(self, &route, stamp);
        if status == *route.status {
            return None;
        }
        let mut updated = object.clone();
        *updated.route_status_mut()? = status;
        Some(updated)
    }

    /// Resets the status of a Gateway or ListenerSet that this controller no longer manages.
    pub(super) fn reset_status(&mut self, batch: &mut Batch, key: &ObjectKey) {
        let reset = match self.objects().get(key) {
            Some(Object::Gateway(gateway)) => {
                let mut gateway = Arc::clone(gateway);
                Arc::make_mut(&mut gateway).status = gateway::unclaimed();
                Object::Gateway(gateway)
            }
            Some(Object::ListenerSet(set)) => {
                let mut set = Arc::clone(set);
                Arc::make_mut(&mut set).status = listener_set::unclaimed();
                Object::ListenerSet(set)
            }
            _ => return,
        };
        self.put(batch, reset);
    }
}
