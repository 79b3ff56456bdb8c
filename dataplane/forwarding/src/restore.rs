//! Removes what Guideway installs on a host. It asks the kernel and not this process's records, so it also finds what a killed process has
//! left, and what is on interfaces that have changed since.

use std::io;

use guideway_netlink::Netlink;

use crate::host;
use crate::kernel::detach_all;

/// Removes the tc filters, TCX programs, qdiscs, routing rules, routes and anchor addresses of every Guideway process in
/// this network namespace.
///
/// # Errors
/// The interfaces cannot be listed, or the process lacks `CAP_NET_ADMIN`. Whatever else can be removed is removed.
pub fn restore_host() -> io::Result<()> {
    let netlink = Netlink::open()?;
    let interfaces = Vec::from_iter(netlink.links()?.iter().map(|link| link.index));
    let mut results = Vec::from_iter(interfaces.iter().map(|index| detach_all(&netlink, *index)));
    results.push(host::remove_routing(&netlink));
    results.push(netlink.remove_anchors());
    results.into_iter().collect()
}
