//! Lets a Gateway or Service keep the address that it had in its status when it was first mirrored.

use guideway_resources::Object;
use guideway_resources::mirror::{PREVIOUS_ADDRESSES, previous_addresses, source_of};
use guideway_resources::resource::ServiceType;
use guideway_state::State;

use crate::selection::Problem;

/// Whether `stored` is a version of `object` that Guideway already serves.
pub(crate) fn is_served(object: &Object, stored: &Object) -> bool {
    stored.meta().uid == object.meta().uid
        && match stored {
            Object::Service(service) => service.spec.service_type == ServiceType::LoadBalancer,
            Object::Gateway(_) => true,
            _ => false,
        }
}

/// Keeps the previous addresses of the stored copy. From then on the status is Guideway's own, and is empty while the object waits.
pub(crate) fn keep_previous_addresses(object: &mut Object, stored: &Object) {
    let annotations = &mut object.meta_mut().annotations;
    match stored.meta().annotations.get(PREVIOUS_ADDRESSES) {
        Some(addresses) => annotations.insert(PREVIOUS_ADDRESSES.to_owned(), addresses.clone()),
        None => annotations.remove(PREVIOUS_ADDRESSES),
    };
}

/// Whether an object has a previous address in a pool.
pub(crate) fn has_claim(state: &State, object: &Object) -> bool {
    previous_addresses(object.meta()).any(|address| state.address_pool_of(address).is_some())
}

/// Refuses to take over a Service without a class if that would change its address, unless it names the one that it wants.
pub(crate) fn check_adoption(state: &State, object: &Object) -> Result<(), Problem> {
    let Object::Service(service) = object else {
        return Ok(());
    };
    if !service.spec.load_balancer_ip.is_empty() || service.metallb_annotation("loadBalancerIPs").is_some() {
        return Ok(());
    }
    let own = source_of(object.meta());
    for address in previous_addresses(object.meta()) {
        let mut users = state
            .floating_address(address)
            .into_iter()
            .flat_map(|floating| &floating.status.users);
        let obstacle = if state.address_pool_of(address).is_none() {
            "is in no IPAddressPool; add it to one"
        } else if users.any(|user| state.get(&user.key()).and_then(|user| source_of(user.meta())) != own) {
            "is in use in Guideway; release it"
        } else {
            continue;
        };
        return Err(Problem {
            reason: "AddressNotReclaimable",
            message: format!("its address {address} {obstacle}, or name an address in spec.loadBalancerIP"),
        });
    }
    Ok(())
}
