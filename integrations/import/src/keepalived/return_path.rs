//! How replies of NAT reach the nodes. With IPVS, the real servers' gateway is a virtual address on their own subnet. If no service
//! listens on that address, its pool gets the purpose Source, for which Guideway holds it anyway.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use guideway_resources::resource::{AddressRange, PoolPurpose};
use ipnet::IpNet;

use crate::Format;
use crate::report::Report;
use crate::service::{Config, Service};
use crate::tree::Node;

pub(super) fn apply(report: &Report<'_>, root: &Node, config: &mut Config) {
    let subnets = subnets(root);
    let listeners = config.services.iter().flat_map(|service| &service.listeners);
    let listening: BTreeSet<IpAddr> = listeners.filter_map(|listener| listener.address).collect();
    // The first address without a service on each subnet.
    let mut unused = BTreeMap::new();
    for (address, subnet) in subnets.iter().filter(|(address, _)| !listening.contains(address)) {
        unused.entry(subnet.trunc()).or_insert(*address);
    }
    let mut gateways = BTreeSet::new();
    for service in config
        .services
        .iter()
        .filter(|service| service.format == Format::Keepalived)
    {
        let own: BTreeSet<IpAddr> = service
            .listeners
            .iter()
            .filter_map(|listener| listener.address)
            .collect();
        for address in own.iter().filter(|address| !subnets.contains_key(address)) {
            let message = format!("no vrrp_instance has {address}; add it to an IPAddressPool, or to each node");
            report.warn(service.line, message);
        }
        for server in nat_servers(service) {
            let is_nearby = |address: &IpAddr| subnets.get(address).is_some_and(|subnet| subnet.contains(&server));
            let mut enclosing = (0..=128).filter_map(|length| IpNet::new(server, length).ok());
            let next_hop = own.iter().copied().find(is_nearby);
            let remedy = match next_hop.or_else(|| enclosing.find_map(|subnet| unused.get(&subnet.trunc()).copied())) {
                Some(address) => {
                    gateways.insert(address);
                    format!("unless {address} is their gateway, run")
                }
                None => "add an IPAddressPool with `purpose: Source` on their subnet, and run".to_owned(),
            };
            let message = format!(
                "as with IPVS, the real servers' replies must pass the load balancer: {remedy} the script of \
                 `guideway endpoint-config` on them"
            );
            report.warn(service.line, message);
        }
    }
    for pool in config.pools.iter_mut().filter(|pool| pool.format == Format::Keepalived) {
        let addresses: Vec<IpAddr> = pool.spec.addresses.iter().map(AddressRange::first).collect();
        if addresses.iter().any(|address| gateways.contains(address))
            && !addresses.iter().any(|address| listening.contains(address))
        {
            pool.spec.purpose = PoolPurpose::Source;
            for address in &addresses {
                config.floating.remove(address);
            }
        }
    }
}

fn nat_servers(service: &Service) -> impl Iterator<Item = IpAddr> {
    let backends = service.backends.values();
    let endpoints = backends
        .filter(|backend| backend.policy.forwarding.preserve_client_address)
        .flat_map(|backend| &backend.endpoints);
    endpoints.filter_map(|endpoint| endpoint.host.parse().ok())
}

/// The subnet of each virtual address. One without a shorter prefix than its own length is taken to be on a /24 or /64.
fn subnets(root: &Node) -> BTreeMap<IpAddr, IpNet> {
    let instances = root.all("vrrp_instance").into_iter();
    let blocks = instances.flat_map(|instance| instance.all("virtual_ipaddress virtual_ipaddress_excluded"));
    let subnet = |entry: &Node| {
        let (address, length) = entry.name().split_once('/').unwrap_or((entry.name(), ""));
        let address: IpAddr = address.parse().ok()?;
        let (usual, longest) = if address.is_ipv4() { (24, 32) } else { (64, 128) };
        let length = length.parse().ok().filter(|length| *length < longest);
        Some((address, IpNet::new(address, length.unwrap_or(usual)).ok()?))
    };
    blocks.flat_map(|block| &block.children).filter_map(subnet).collect()
}
