//! Requests for floating addresses, and those that a Service makes.

use std::net::IpAddr;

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

/// The addresses that a Service asks for, or what is wrong with its fields.
pub fn requests(service: &Service) -> Result<Vec<Request>, String> {
    let spec = &service.spec;
    let wanted = match spec.load_balancer_ip.trim() {
        "" => None,
        text => {
            let parsed = text.parse::<IpAddr>().ok().map(|ip| ip.to_canonical());
            let parsed = parsed.filter(|ip| is_usable(*ip));
            Some(
                parsed
                    .ok_or_else(|| format!("spec.loadBalancerIP {text:?} must be an IPv4 or IPv6 unicast address"))?,
            )
        }
    };
    let is_dual = match spec.ip_family_policy {
        Some(policy) => policy != IpFamilyPolicy::SingleStack,
        None => spec.ip_families.len() > 1,
    };
    let primary = spec.ip_families.first().copied().or(wanted.map(family_of));
    let families = match (is_dual, primary) {
        (false, primary) => vec![primary],
        (true, Some(IpFamily::IPv6)) => vec![Some(IpFamily::IPv6), Some(IpFamily::IPv4)],
        (true, _) => vec![primary, Some(IpFamily::IPv6)],
    };
    if let Some(wanted) = wanted.filter(|wanted| !families.contains(&Some(family_of(*wanted)))) {
        return Err(format!(
            "spec.loadBalancerIP {wanted} must be of the family in spec.ipFamilies"
        ));
    }
    let prefers = spec.ip_family_policy == Some(IpFamilyPolicy::PreferDualStack);
    let requests = families.into_iter().enumerate().map(|(index, family)| match wanted {
        Some(wanted) if family == Some(family_of(wanted)) => Request::Exact(wanted),
        _ => Request::Free {
            pool: service.metadata.annotations.get(Service::ADDRESS_POOL).cloned(),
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
