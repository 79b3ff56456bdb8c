//! Detects large receive offload (LRO). Unlike GRO it loses the segment boundaries, so its packets cannot be forwarded. The kernel turns
//! it off with `ip_forward`, which a node does not set.

use std::os::fd::AsFd;

use guideway_netlink::{Link, Netlink};
use rustix::ioctl::{Opcode, Updater, ioctl};

const SIOCETHTOOL: Opcode = 0x8946;
const ETHTOOL_GFLAGS: u32 = 0x25;
const ETH_FLAG_LRO: u32 = 1 << 15;
/// The kernel's limit for stacked devices.
const MAX_NESTING: usize = 8;

/// `struct ifreq`, pointing to a `struct ethtool_value`: the command and its result.
#[repr(C)]
struct Request {
    name: [u8; 16],
    value: *mut [u32; 2],
    padding: [u8; 16],
}

/// The NICs with LRO that are, or lie below, one of the selected interfaces. A bond or VLAN only mirrors the flag of its ports.
pub(super) fn nics_with_lro(netlink: &Netlink, links: &[Link], is_selected: impl Fn(u32) -> bool) -> Vec<String> {
    let mut layer: Vec<&Link> = links.iter().filter(|link| is_selected(link.index)).collect();
    let mut names = Vec::new();
    for _ in 0..MAX_NESTING {
        let nics = layer
            .iter()
            .filter(|link| link.kind.is_none() && has_lro(netlink, &link.name));
        names.extend(nics.map(|link| link.name.clone()));
        let is_below = |lower: &&Link| {
            (layer.iter()).any(|upper| lower.controller == Some(upper.index) || upper.parent == Some(lower.index))
        };
        layer = links.iter().filter(is_below).collect();
    }
    names.sort();
    names.dedup();
    names
}

fn has_lro(socket: impl AsFd, name: &str) -> bool {
    let mut value = [ETHTOOL_GFLAGS, 0];
    let mut request = Request {
        name: [0; 16],
        value: &raw mut value,
        padding: [0; 16],
    };
    request
        .name
        .iter_mut()
        .zip(name.bytes())
        .for_each(|(to, from)| *to = from);
    // SAFETY: SIOCETHTOOL takes a `struct ifreq`, and ETHTOOL_GFLAGS writes only the eight bytes of `value`, which outlives the call.
    let result = unsafe { ioctl(socket, Updater::<SIOCETHTOOL, Request>::new(&mut request)) };
    result.is_ok() && value[1] & ETH_FLAG_LRO != 0
}
