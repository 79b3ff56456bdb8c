//! This machine's interfaces and addresses, and the privileges to change them.

pub(crate) mod netlink;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

pub(crate) use guideway_netlink::LOOPBACK;
use guideway_plan::floating::{AddressProblem, ProblemKind};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::LinkAddr;
use rustix::thread::{CapabilitySet, capabilities};

use self::netlink::{InterfaceAddress, Netlink};
use crate::core::Mac;

/// `ARPHRD_ETHER`
const ETHERNET: u16 = 1;

/// The capabilities that floating addresses need and this process lacks. BGP needs only `CAP_NET_ADMIN`.
pub fn missing_capabilities(layer2: bool) -> Vec<&'static str> {
    let held = capabilities(None).map_or(CapabilitySet::empty(), |sets| sets.effective);
    let needs = [
        (CapabilitySet::NET_ADMIN, "CAP_NET_ADMIN", true),
        (CapabilitySet::NET_RAW, "CAP_NET_RAW", layer2),
    ];
    let missing = needs
        .into_iter()
        .filter(|(capability, _, needed)| *needed && !held.contains(*capability));
    missing.map(|(_, name, _)| name).collect()
}

/// The next hop toward the internet, IPv4 first. Only the routing table is asked.
pub fn default_gateway() -> Option<IpAddr> {
    let netlink = Netlink::open().ok()?;
    netlink.gateway(true).or_else(|| netlink.gateway(false))
}

/// An Ethernet interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Interface {
    pub(crate) index: u32,
    pub(crate) name: String,
    pub(crate) mac: Mac,
    pub(crate) has_carrier: bool,
    /// Whether it has `rp_filter` but no IPv4 address, so that the kernel drops heartbeats.
    rejects_ipv4: bool,
    /// The link-layer address to which a packet socket binds.
    pub(crate) link: LinkAddr,
}

/// The machine at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Host {
    pub(crate) interfaces: Vec<Interface>,
    /// The addresses that something else has configured.
    pub(crate) addresses: Vec<InterfaceAddress>,
    /// The floating addresses that are on an interface.
    pub(crate) leases: BTreeSet<IpAddr>,
    /// The name of the VRF of each interface that is in one.
    vrfs: BTreeMap<u32, String>,
}

impl Host {
    /// `named` has the interfaces that pools name.
    pub(crate) fn scan(netlink: &Netlink, named: &BTreeSet<String>) -> io::Result<Host> {
        let (leases, addresses): (Vec<_>, Vec<_>) = netlink.addresses()?.into_iter().partition(|own| own.is_lease);
        let mut may_have_vrf = false;
        let interfaces = nix::ifaddrs::getifaddrs()?.filter_map(|entry| {
            may_have_vrf |= entry
                .flags
                .contains(InterfaceFlags::IFF_MASTER | InterfaceFlags::IFF_NOARP);
            let link = *entry.address?.as_link_addr().filter(|link| link.hatype() == ETHERNET)?;
            let index = u32::try_from(link.ifindex()).ok()?;
            let has_ipv4 = addresses
                .iter()
                .any(|own| own.interface == index && own.address.is_ipv4());
            Some(Interface {
                index,
                rejects_ipv4: !has_ipv4
                    && named.contains(&entry.interface_name)
                    && has_rp_filter(&entry.interface_name),
                name: entry.interface_name,
                mac: link.addr()?,
                has_carrier: entry
                    .flags
                    .contains(InterfaceFlags::IFF_UP | InterfaceFlags::IFF_RUNNING),
                link,
            })
        });
        Ok(Host {
            interfaces: interfaces.collect(),
            addresses,
            leases: leases.iter().map(|lease| lease.address).collect(),
            vrfs: if may_have_vrf { vrfs(netlink)? } else { BTreeMap::new() },
        })
    }

    /// Whether something else has configured this address on the machine. Such an address is never changed or removed.
    pub(crate) fn has_configured(&self, address: IpAddr) -> bool {
        self.addresses.iter().any(|own| own.address == address)
    }

    /// Whether something else has given an interface an IPv4 address.
    pub(crate) fn has_ipv4(&self, interface: u32) -> bool {
        (self.addresses.iter()).any(|own| own.interface == interface && own.address.is_ipv4())
    }

    pub(crate) fn is_on_link(&self, interface: u32, address: IpAddr) -> bool {
        self.addresses
            .iter()
            .any(|own| own.interface == interface && own.subnet_contains(address))
    }

    /// The likely cause of missing IPv4 heartbeats on an interface, if it is the reverse path filter.
    pub(crate) fn reverse_path_problem(&self, Interface { index, name, .. }: &Interface) -> Option<AddressProblem> {
        self.interfaces
            .iter()
            .find(|current| current.index == *index && current.rejects_ipv4)?;
        let message = format!(
            "rp_filter drops heartbeats on {name}, which has no IPv4 address; give it one on every node, or set rp_filter to 0 for it \
             and for `all`"
        );
        Some(problem(ProblemKind::SystemError, message))
    }

    /// The named interface, or the one with the most specific subnet that contains the address.
    pub(crate) fn interface_for(&self, address: IpAddr, name: Option<&str>) -> Result<&Interface, AddressProblem> {
        if let Some(own) = self
            .addresses
            .iter()
            .find(|own| broadcast_address(own) == Some(address))
        {
            let message = format!(
                "it is the broadcast address of the subnet of {}/{}; remove it from spec.addresses of the pool",
                own.address, own.prefix
            );
            return Err(problem(ProblemKind::NoInterface, message));
        }
        let by_index = |index| self.interfaces.iter().find(|interface| interface.index == index);
        let found = match name {
            Some(name) => self.interfaces.iter().find(|interface| interface.name == name),
            None => {
                let subnets = self.addresses.iter().filter(|own| own.subnet_contains(address));
                let interfaces = subnets.filter_map(|own| Some((own.prefix, by_index(own.interface)?)));
                let best = interfaces.max_by_key(|(prefix, interface)| (*prefix, interface.has_carrier));
                best.map(|(_, interface)| interface)
            }
        };
        if let Some((interface, vrf)) = found.and_then(|found| Some((&found.name, self.vrfs.get(&found.index)?))) {
            let message = format!(
                "interface {interface} is in the VRF {vrf}, and listeners serve only the default VRF; take it out of the VRF, or \
                 set spec.interface of the pool to another"
            );
            return Err(problem(ProblemKind::NoInterface, message));
        }
        match found {
            Some(interface) if interface.has_carrier => Ok(interface),
            Some(Interface { name, .. }) => Err(problem(
                ProblemKind::NoCarrier,
                format!("interface {name} is down or has no carrier"),
            )),
            None => Err(problem(
                ProblemKind::NoInterface,
                match name {
                    Some(name) => format!("there is no Ethernet interface {name}; correct spec.interface of the pool"),
                    None => "no Ethernet interface has a subnet that contains the address; correct spec.addresses of the pool, \
                             or set its spec.interface"
                        .to_owned(),
                },
            )),
        }
    }
}

/// A /31 has none (RFC 3021).
fn broadcast_address(own: &InterfaceAddress) -> Option<IpAddr> {
    match own.address {
        IpAddr::V4(address) if own.prefix < 31 => {
            Some((address.to_bits() | u32::MAX >> own.prefix).to_be_bytes().into())
        }
        IpAddr::V4(_) | IpAddr::V6(_) => None,
    }
}

/// The kernel uses the higher of the two settings.
fn has_rp_filter(interface: &str) -> bool {
    let is_set =
        |scope| std::fs::read(format!("/proc/sys/net/ipv4/conf/{scope}/rp_filter")).is_ok_and(|value| value != b"0\n");
    is_set("all") || is_set(interface)
}

fn vrfs(netlink: &Netlink) -> io::Result<BTreeMap<u32, String>> {
    let links = netlink.links()?;
    let members = links.iter().filter(|link| link.is_vrf()).flat_map(|vrf| {
        let ports = links.iter().filter(|link| link.controller == Some(vrf.index));
        ports.map(|port| (port.index, vrf.name.clone()))
    });
    Ok(members.collect())
}

pub(crate) fn problem(kind: ProblemKind, message: String) -> AddressProblem {
    AddressProblem { kind, message }
}

/// A failed system call as a problem. systemd's `RestrictAddressFamilies` shows as `EAFNOSUPPORT`.
pub(crate) fn system_problem(doing: &str, error: &io::Error) -> AddressProblem {
    if error.raw_os_error() == Some(rustix::io::Errno::AFNOSUPPORT.raw_os_error()) {
        let message = format!(
            "failed to {doing}: {error}; allow AF_NETLINK and AF_PACKET in RestrictAddressFamilies of the unit"
        );
        return problem(ProblemKind::MissingCapabilities, message);
    }
    problem(ProblemKind::SystemError, format!("failed to {doing}: {error}"))
}
