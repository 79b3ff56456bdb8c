//! Keeps a node from reporting a loopback address that stands for its own machine. Debian maps each machine's name to 127.0.1.1, and
//! systemd-resolved serves that by DNS too. As an endpoint, it would be another server on each node.

use std::net::{IpAddr, Ipv4Addr};

use hickory_resolver::net::NetError;

use crate::controllers::resolver::answers::Resolved;

const DEBIAN_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

/// The addresses that a name has for the whole cluster, given its entry in `/etc/hosts`. DNS overrides an entry with only loopback addresses.
pub(super) async fn for_cluster(
    name: &str,
    listed: Option<Resolved>,
    in_dns: impl Future<Output = Result<Resolved, NetError>>,
) -> Result<Resolved, NetError> {
    let labels = Vec::from_iter(name.trim_end_matches('.').split('.'));
    let is_local = |found: &Resolved| !found.addresses.is_empty() && found.addresses.iter().all(IpAddr::is_loopback);
    let mut found = match listed {
        Some(listed) if labels.contains(&"localhost") => return Ok(listed),
        Some(listed) if is_local(&listed) => in_dns.await.ok().filter(|found| !is_local(found)).unwrap_or(listed),
        Some(listed) => listed,
        None => in_dns.await?,
    };
    let system = rustix::system::uname();
    let host = system.nodename().to_string_lossy();
    let is_own = host
        .split('.')
        .next()
        .zip(labels.first())
        .is_some_and(|(own, first)| own.eq_ignore_ascii_case(first));
    let is_global = found.addresses.iter().any(|address| !address.is_loopback());
    let before = found.addresses.len();
    found
        .addresses
        .retain(|address| !address.is_loopback() || !(is_own || is_global || *address == DEBIAN_HOST));
    if found.addresses.is_empty() && before > 0 {
        return Err(
            "it is this node's own name, and has only a loopback address here; add its address to DNS or /etc/hosts"
                .into(),
        );
    }
    Ok(found)
}
