//! Service status: this controller's conditions and addresses, merged with those of other writers.

use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::name::Name;
use guideway_resources::resource::{LoadBalancerStatus, Service, ServiceStatus};

use crate::condition::{
    CLIENT_ADDRESS_PRESERVED, Derived, HEALTHY, LOAD_BALANCER_READY, NO_ENDPOINT_SLICES, Stamp, merge,
};
use crate::view::StateView;
use crate::{kube_proxy, load_balancer};

/// The condition types that this controller owns.
pub(crate) fn own(state: &dyn StateView) -> &'static [&'static str] {
    if state.level() >= level::KUBERNETES_DIRECT_RETURN {
        &[
            NO_ENDPOINT_SLICES,
            LOAD_BALANCER_READY,
            HEALTHY,
            CLIENT_ADDRESS_PRESERVED,
        ]
    } else if state.level() >= level::METALLB_MIGRATION {
        &[NO_ENDPOINT_SLICES, LOAD_BALANCER_READY, HEALTHY]
    } else if state.level() >= level::FLOATING_ADDRESSES {
        &[NO_ENDPOINT_SLICES, LOAD_BALANCER_READY]
    } else {
        &[NO_ENDPOINT_SLICES]
    }
}

/// The status of a Service.
pub fn derive(state: &dyn StateView, service: &Service, stamp: Stamp) -> ServiceStatus {
    let name = Name::of(&service.metadata);
    let has_slices =
        state.index().slices_of_service.first(&name).is_some() || state.get(&name.key(Kind::Endpoints)).is_some();
    let lacks_slices = !service.spec.selector.is_empty() && !has_slices;
    let derived = lacks_slices.then(|| {
        let message = format!(
            "spec.selector selects nothing here, since there are no pods; create an EndpointSlice with the label \
             kubernetes.io/service-name: {}, or use a Backend",
            name.name
        );
        Derived::holds(NO_ENDPOINT_SLICES, "SelectorWithoutSlices", message)
    });
    let (ready, addresses) = load_balancer::derive(state, service, stamp).unzip();
    let was_exposed = state.level() >= level::FLOATING_ADDRESSES
        && (service.status.conditions.iter())
            .any(|old| old.condition_type == LOAD_BALANCER_READY && old.reason != load_balancer::NOT_EXPOSED);
    let derived = derived
        .into_iter()
        .chain(ready)
        .chain(
            load_balancer::no_endpoints(state, service).or_else(|| kube_proxy::not_forwardable(state, service, stamp)),
        )
        .chain(kube_proxy::client_address(state, service))
        .collect();
    ServiceStatus {
        conditions: merge(&service.status.conditions, own(state), derived, stamp),
        load_balancer: match addresses.flatten() {
            Some(addresses) => addresses,
            None if was_exposed => LoadBalancerStatus::default(),
            None => service.status.load_balancer.clone(),
        },
    }
}
