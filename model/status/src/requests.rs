//! Requests for floating addresses, and those that a Service makes.

use std::net::IpAddr;

use guideway_resources::level::METALLB_MIGRATION;
use guideway_resources::resource::{IpFamily, IpFamilyPolicy, Service};

use crate::addresses::is_usable;

/// Addresses of one Service: a Gateway has at most this many.
const ADDRESSES: usize = 16;

/// One address that an object asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// A specific address. If no pool has it, it is bound without being allocated.
    Exact(IpAddr),
    /// Any free address.
    Free {
        /// From this pool; otherwise from one with `autoAssign`.
        pool: Option<String>,
        /// The required address family, if any.
        family: Option<IpFamily>,
        /// Whether the object is complete without it.
        optional: bool,
    },
}

/// IPv4 or IPv6.
pub fn family_of(address: IpAddr) -> IpFamily {
    if address.is_ipv4() {
        IpFamily::IPv4
    } else {
        IpFamily::IPv6
    }
}

/// The addresses that a Service names for itself, at most one of each family, and the field that has them.
fn named_addresses(service: &Service, level: u32) -> Result<(&'static str, Vec<IpAddr>), String> {
    const FIELD: &str = "spec.loadBalancerIP";
    const ANNOTATION: &str = "the annotation metallb.io/loadBalancerIPs";
    let parse = |field: &str, text: &str| {
        let parsed = text.parse::<IpAddr>().ok().map(|ip| ip.to_canonical());
        let parsed = parsed.filter(|ip| is_usable(*ip));
        parsed.ok_or_else(|| format!("{field} {text:?} must be an IPv4 or IPv6 unicast address"))
    };
    let single = match service.spec.load_balancer_ip.trim() {
        "" => None,
        text => Some(parse(FIELD, text)?),
    };
    let Some(list) = (service.metallb_annotation("loadBalancerIPs")).filter(|_| level >= METALLB_MIGRATION) else {
        return Ok((FIELD, single.into_iter().collect()));
    };
    let addresses = list.split(',').map(|text| parse(ANNOTATION, text.trim()));
    let addresses: Vec<IpAddr> = addresses.collect::<Result<_, _>>()?;
    let ipv4 = addresses.iter().filter(|address| address.is_ipv4()).count();
    if ipv4 > 1 || addresses.len() - ipv4 > 1 {
        return Err(format!("{ANNOTATION} must have at most one IPv4 and one IPv6 address"));
    }
    match single.filter(|single| !addresses.contains(single)) {
        Some(single) => Err(format!("{FIELD} {single} contradicts {ANNOTATION}; remove one of them")),
        None => Ok((ANNOTATION, addresses)),
    }
}

/// The pool that a Service names. Guideway's annotation takes precedence over MetalLB's.
fn named_pool(service: &Service, level: u32) -> Option<String> {
    let metallb = service
        .metallb_annotation("address-pool")
        .filter(|_| level >= METALLB_MIGRATION);
    let own = service.metadata.annotations.get(Service::ADDRESS_POOL);
    own.map(String::as_str).or(metallb).map(str::to_owned)
}

/// The addresses that a Service asks for at a cluster level, or what is wrong with its fields.
pub fn requests(service: &Service, level: u32) -> Result<Vec<Request>, String> {
    let spec = &service.spec;
    let (field, named) = named_addresses(service, level)?;
    let is_dual = match spec.ip_family_policy {
        Some(policy) => policy != IpFamilyPolicy::SingleStack,
        None => spec.ip_families.len() > 1 || named.len() > 1,
    };
    let primary = spec
        .ip_families
        .first()
        .copied()
        .or(named.first().copied().map(family_of));
    let families = match (is_dual, primary) {
        (false, primary) => vec![primary],
        (true, Some(IpFamily::IPv6)) => vec![Some(IpFamily::IPv6), Some(IpFamily::IPv4)],
        (true, _) => vec![primary, Some(IpFamily::IPv6)],
    };
    if let Some(wanted) = named
        .iter()
        .find(|wanted| !families.contains(&Some(family_of(**wanted))))
    {
        return Err(format!("{field} {wanted} must be of the family in spec.ipFamilies"));
    }
    let named_of = |family| named.iter().find(|wanted| family == Some(family_of(**wanted)));
    let prefers = spec.ip_family_policy == Some(IpFamilyPolicy::PreferDualStack);
    let requests = families
        .into_iter()
        .enumerate()
        .map(|(index, family)| match named_of(family) {
            Some(wanted) => Request::Exact(*wanted),
            None => Request::Free {
                pool: named_pool(service, level),
                // Without a primary family, a dual-stack Service that requires both needs IPv4.
                family: family.or((is_dual && !prefers).then_some(IpFamily::IPv4)),
                optional: prefers && index > 0,
            },
        });
    let external = spec.external_ips.iter().filter_map(|text| text.parse::<IpAddr>().ok());
    let requests: Vec<Request> = requests
        .chain(external.map(|ip| Request::Exact(ip.to_canonical())))
        .collect();
    if requests.len() > ADDRESSES {
        return Err(format!(
            "spec.externalIPs is too long: a Service has at most {ADDRESSES} addresses"
        ));
    }
    Ok(requests)
}
