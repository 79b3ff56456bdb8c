//! Keeps the DNS names that editors have written from leading to a node's loopback addresses.
//!
//! An answer can change at any time, so the API cannot judge a name when it is written. It lists the name in an annotation instead.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use guideway_resources::meta::ObjectMeta;
use guideway_resources::parts::NO_LOOPBACK;
use guideway_resources::resource::BackendEndpoint;
use guideway_resources::{Object, level};

use crate::backend_ref::Referent;
use crate::exposure::EndpointFilter;
use crate::view::StateView;

/// The names in the annotation [`NO_LOOPBACK`].
pub fn restricted_names(meta: &ObjectMeta) -> BTreeSet<&str> {
    let names = meta.annotations.get(NO_LOOPBACK).into_iter();
    names.flat_map(|names| names.split(',')).collect()
}

/// Whether two versions of an object restrict different names. That changes its endpoints, but not its generation.
pub fn restrictions_differ(level: u32, old: Option<&Object>, new: Option<&Object>) -> bool {
    let [old, new] = [old, new].map(|object| object?.meta().annotations.get(NO_LOOPBACK));
    level >= level::CLOSED_BY_DEFAULT && old != new
}

/// The DNS name of an entry, as the annotation has it.
pub fn name_of(endpoint: &BackendEndpoint) -> Option<String> {
    let name = endpoint
        .hostname
        .as_ref()
        .or(endpoint.srv.as_ref().map(|srv| &srv.name));
    name.map(|name| name.to_ascii_lowercase())
}

/// Whether this is a loopback address, and no ExposurePolicy of the namespace lists it.
pub fn is_closed(state: &dyn StateView, namespace: &str, address: IpAddr) -> bool {
    address.to_canonical().is_loopback()
        && EndpointFilter::of(state, namespace).is_none_or(|filter| filter.violation(address).is_some())
}

/// The rule that a closed address breaks, and the remedy.
pub fn violation(namespace: &str, address: IpAddr) -> String {
    format!(
        "{address} is a loopback address, which leads to the nodes' own services; use the server's network address, or ask an \
         administrator to list it in spec.endpointAddresses of an ExposurePolicy in namespace {namespace:?}"
    )
}

/// The loopback endpoints that a referent has only through restricted names.
pub(crate) fn barred(state: &dyn StateView, referent: &Referent<'_>, found: &[SocketAddr]) -> BTreeSet<SocketAddr> {
    let mut closed = BTreeSet::from_iter(found.iter().copied());
    closed.retain(|address| is_closed(state, referent.namespace(), address.ip()));
    if let Referent::Backend(backend, _) = referent {
        let restricted = restricted_names(&backend.metadata);
        let is_trusted =
            |endpoint: &&BackendEndpoint| name_of(endpoint).is_none_or(|name| !restricted.contains(&*name));
        for endpoint in backend.spec.endpoints.iter().filter(is_trusted) {
            for address in state.addresses_of_endpoint(endpoint) {
                closed.remove(&address);
            }
        }
    }
    closed
}

/// Whether a referent has restricted names.
pub(crate) fn is_restricted(state: &dyn StateView, referent: &Referent<'_>) -> bool {
    let meta = match referent {
        Referent::Service(service, _) if service.external_hostname().is_none() => return false,
        Referent::Service(service, _) => &service.metadata,
        Referent::Backend(backend, _) => &backend.metadata,
    };
    state.level() >= level::CLOSED_BY_DEFAULT && meta.annotations.contains_key(NO_LOOPBACK)
}
