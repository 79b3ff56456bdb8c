//! Where clients reach a service.

use std::net::{IpAddr, SocketAddr};

use guideway_resources::resource::Gateway;

/// Where clients connect to a stored Gateway; `*:PORT` if the nodes listen on all their addresses and report none.
pub fn addresses(gateway: &Gateway) -> Vec<String> {
    let listed = gateway.status.addresses.iter();
    let ips = Vec::from_iter(listed.filter_map(|address| address.value.parse::<IpAddr>().ok()));
    let at = |port: u16| match ips.as_slice() {
        [] => vec![format!("*:{port}")],
        ips => ips.iter().map(|ip| SocketAddr::new(*ip, port).to_string()).collect(),
    };
    let mut ports = Vec::from_iter(gateway.spec.listeners.iter().map(|listener| listener.port));
    ports.dedup();
    ports.into_iter().flat_map(at).collect()
}
