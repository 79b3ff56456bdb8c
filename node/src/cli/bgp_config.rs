//! `guideway bgp-config`: a BIRD or FRR configuration that exports the BGP pools' addresses which this node has on loopback.

use std::net::{IpAddr, Ipv4Addr};

use clap::{Args, ValueEnum};
use guideway_model::resource::{Announce, IpAddressPool, PoolPurpose};

use crate::cli::address::REQUEST_TIMEOUT;
use crate::client::{Access, Client, RequestError};

/// BFD sends every 100 ms, and gives up after three missed packets.
const BFD_INTERVAL_MS: u32 = 100;

#[derive(Debug, Args)]
pub(crate) struct BgpArgs {
    /// The routing daemon
    #[arg(long, value_enum)]
    format: Format,
    /// Address of a router; repeat it for several, and for IPv6. Default: this machine's default gateway
    #[arg(long, value_name = "ADDRESS")]
    peer: Vec<IpAddr>,
    /// AS number of the routers. Default: any but --local-as
    #[arg(long, value_name = "ASN", value_parser = clap::value_parser!(u32).range(1..))]
    peer_as: Option<u32>,
    /// AS number of the nodes
    #[arg(long, value_name = "ASN", default_value_t = 64512, value_parser = clap::value_parser!(u32).range(1..))]
    local_as: u32,
    /// Router ID. Default: this machine's IPv4 address toward the first IPv4 router
    #[arg(long, value_name = "ADDRESS")]
    router_id: Option<Ipv4Addr>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    /// BIRD 2: bird.conf
    Bird,
    /// FRR: frr.conf, for zebra, bgpd and bfdd
    Frr,
}

/// Why there is no configuration.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BgpError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("no IPAddressPool has `announce: BGP`; create one first")]
    NoPool,
    #[error("this machine has no default gateway; name the router with --peer")]
    NoPeer,
    #[error(
        "IPAddressPool {pool:?} has {family} addresses, and no router is of that family; add --peer with an {family} address"
    )]
    NoPeerOfFamily { pool: String, family: &'static str },
    #[error(
        "a link-local router needs an interface, which this command cannot name; use its global address instead of {0}"
    )]
    LinkLocal(IpAddr),
    #[error("this machine has no IPv4 address toward a router to take the router ID from; set --router-id")]
    NoRouterId,
}

/// What to export to whom, for one address family.
struct Family {
    /// 4 or 6.
    version: u8,
    host_length: u8,
    prefixes: Vec<(IpAddr, u32)>,
    peers: Vec<IpAddr>,
}

pub(crate) async fn print(access: Access, args: &BgpArgs) -> Result<String, BgpError> {
    let client = Client::new(access, REQUEST_TIMEOUT);
    let mut pools: Vec<IpAddressPool> = crate::client::addresses::objects(&client, "ipaddresspools").await?;
    pools.retain(|pool| pool.spec.announce == Announce::Bgp && pool.spec.purpose == PoolPurpose::Listener);
    if pools.is_empty() {
        return Err(BgpError::NoPool);
    }
    let mut peers = match args.peer.as_slice() {
        [] => vec![guideway_vip::host::default_gateway().ok_or(BgpError::NoPeer)?],
        peers => peers.iter().map(IpAddr::to_canonical).collect(),
    };
    peers.sort();
    peers.dedup();
    if let Some(peer) = peers
        .iter()
        .find(|peer| matches!(peer, IpAddr::V6(peer) if peer.is_unicast_link_local()))
    {
        return Err(BgpError::LinkLocal(*peer));
    }
    let own = peers
        .iter()
        .find_map(|peer| match crate::shared::egress::chosen_for(*peer)? {
            IpAddr::V4(own) => Some(own),
            IpAddr::V6(_) => None,
        });
    let router_id = args.router_id.or(own).ok_or(BgpError::NoRouterId)?;
    let mut families = vec![family(&pools, &peers, true)?, family(&pools, &peers, false)?];
    families.retain(|family| !family.prefixes.is_empty());
    Ok(match args.format {
        Format::Bird => bird(args, router_id, &families),
        Format::Frr => frr(args, router_id, &families),
    })
}

fn family(pools: &[IpAddressPool], peers: &[IpAddr], is_ipv4: bool) -> Result<Family, BgpError> {
    let (version, host_length, name) = if is_ipv4 { (4, 32, "IPv4") } else { (6, 128, "IPv6") };
    let peers: Vec<IpAddr> = peers.iter().copied().filter(|peer| peer.is_ipv4() == is_ipv4).collect();
    let mut prefixes = Vec::new();
    for pool in pools {
        let ranges = pool
            .spec
            .addresses
            .iter()
            .filter(|range| range.first().is_ipv4() == is_ipv4);
        prefixes.extend(ranges.flat_map(|range| range.cidrs()));
        if peers.is_empty() && !prefixes.is_empty() {
            let pool = pool.metadata.name.clone();
            return Err(BgpError::NoPeerOfFamily { pool, family: name });
        }
    }
    Ok(Family {
        version,
        host_length,
        prefixes,
        peers,
    })
}

const NOTE: &str = "From `guideway bgp-config`. Generate it again when the addresses of a BGP pool change.";

fn bird(args: &BgpArgs, router_id: Ipv4Addr, families: &[Family]) -> String {
    let timers = format!("interval {BFD_INTERVAL_MS} ms; multiplier 3;");
    let mut text = format!(
        "# {NOTE}\nlog syslog all;\nrouter id {router_id};\n\nprotocol device {{}}\n\n\
         protocol direct {{\n  interface \"lo\";\n  ipv4;\n  ipv6;\n}}\n\n\
         protocol bfd {{\n  interface \"*\" {{ {timers} }};\n  multihop {{ {timers} }};\n}}\n"
    );
    let (local, remote) = (
        args.local_as,
        args.peer_as
            .map_or("external".to_owned(), |number| format!("as {number}")),
    );
    for Family {
        version,
        host_length,
        prefixes,
        peers,
    } in families
    {
        let prefixes = prefixes
            .iter()
            .map(|(address, length)| format!("{address}/{length}{{{host_length},{host_length}}}"));
        text += &format!(
            "\ndefine GUIDEWAY{version} = [ {} ];\n",
            prefixes.collect::<Vec<String>>().join(", ")
        );
        for (number, peer) in (1..).zip(peers) {
            text += &format!(
                "\nprotocol bgp guideway{version}_{number} {{\n  local as {local};\n  neighbor {peer} {remote};\n  direct;\n  bfd on;\n  \
                 graceful restart off;\n  connect delay time 1;\n  connect retry time 5;\n  error wait time 1, 10;\n  \
                 ipv{version} {{\n    import none;\n    export where net ~ GUIDEWAY{version};\n    next hop self;\n  }};\n}}\n"
            );
        }
    }
    text
}

fn frr(args: &BgpArgs, router_id: Ipv4Addr, families: &[Family]) -> String {
    let mut text = format!(
        "! {NOTE}\nfrr defaults traditional\n!\nbfd\n profile guideway\n  receive-interval {BFD_INTERVAL_MS}\n  \
         transmit-interval {BFD_INTERVAL_MS}\n  detect-multiplier 3\n exit\nexit\n!\nroute-map GUIDEWAY-IN deny 10\nexit\n!\n"
    );
    for Family {
        version,
        host_length,
        prefixes,
        ..
    } in families
    {
        let ip = if *version == 4 { "ip" } else { "ipv6" };
        for (number, (address, length)) in (1..).zip(prefixes) {
            let hosts = if *length < u32::from(*host_length) {
                format!(" ge {host_length}")
            } else {
                String::new()
            };
            text += &format!("{ip} prefix-list GUIDEWAY{version} seq {number} permit {address}/{length}{hosts}\n");
        }
        text += &format!(
            "route-map GUIDEWAY{version} permit 10\n match {ip} address prefix-list GUIDEWAY{version}\nexit\n!\n"
        );
    }
    let remote = args.peer_as.map_or("external".to_owned(), |number| number.to_string());
    text += &format!(
        "router bgp {}\n bgp router-id {router_id}\n no bgp default ipv4-unicast\n bgp graceful-restart-disable\n",
        args.local_as
    );
    for peer in families.iter().flat_map(|family| &family.peers) {
        for setting in [
            &format!("remote-as {remote}"),
            "bfd",
            "bfd profile guideway",
            "timers connect 5",
        ] {
            text += &format!(" neighbor {peer} {setting}\n");
        }
    }
    for Family { version, peers, .. } in families {
        text +=
            &format!(" address-family ipv{version} unicast\n  redistribute connected route-map GUIDEWAY{version}\n");
        for peer in peers {
            for setting in [
                "activate",
                "route-map GUIDEWAY-IN in",
                &format!("route-map GUIDEWAY{version} out"),
            ] {
                text += &format!("  neighbor {peer} {setting}\n");
            }
        }
        text += " exit-address-family\n";
    }
    text + "exit\n"
}
