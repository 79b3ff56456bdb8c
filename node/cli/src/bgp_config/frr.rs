//! Renders frr.conf for zebra, bgpd and bfdd.

use std::net::IpAddr;

use super::community::Community;
use super::{BFD_INTERVAL_MS, Family, NOTE, Peer, Speaker};

pub(super) fn render(speaker: &Speaker<'_>) -> String {
    let Speaker {
        args,
        router_id,
        families,
        ..
    } = speaker;
    let mut text = format!("! {NOTE}\nfrr defaults traditional\n!\n");
    if args.multihop.is_some() {
        // Otherwise a peer behind the default route counts as unreachable.
        text += "ip nht resolve-via-default\nipv6 nht resolve-via-default\n!\n";
    }
    if !args.no_bfd {
        text += &bfd(families);
    }
    text += "route-map GUIDEWAY-IN deny 10\nexit\n!\n";
    text.extend(families.iter().map(route_maps));
    text += &format!(
        "router bgp {}\n bgp router-id {router_id}\n no bgp default ipv4-unicast\n bgp graceful-restart-disable\n",
        args.local_as
    );
    for peer in families.iter().flat_map(|family| &family.peers) {
        for setting in session(speaker, peer) {
            text += &format!(" neighbor {} {setting}\n", peer.address);
        }
    }
    for family @ Family { version, peers, .. } in families {
        text +=
            &format!(" address-family ipv{version} unicast\n  redistribute connected route-map GUIDEWAY{version}\n");
        let outbound = format!("route-map {} out", outbound_map(family));
        for peer in peers {
            for setting in ["activate", "route-map GUIDEWAY-IN in", &outbound] {
                text += &format!("  neighbor {} {setting}\n", peer.address);
            }
        }
        text += " exit-address-family\n";
    }
    text + "exit\n"
}

fn bfd(families: &[Family]) -> String {
    let mut text = format!(
        "bfd\n profile guideway\n  receive-interval {BFD_INTERVAL_MS}\n  transmit-interval {BFD_INTERVAL_MS}\n  \
         detect-multiplier 3\n exit\n"
    );
    // bfdd drops the packets of a multihop peer whose TTL starts below 255, as BIRD's does. A profile cannot change that.
    for Peer { address, source } in families.iter().flat_map(|family| &family.peers) {
        if let Some(source) = source {
            text += &format!(
                " peer {address} multihop local-address {source}\n  minimum-ttl 1\n  profile guideway\n exit\n"
            );
        }
    }
    text + "exit\n!\n"
}

fn session(Speaker { args, password, .. }: &Speaker<'_>, peer: &Peer) -> Vec<String> {
    let remote = args.peer_as.map_or("external".to_owned(), |number| number.to_string());
    let mut settings = vec![format!("remote-as {remote}")];
    // iBGP is always multihop, and FRR refuses the setting for it.
    let ttl = args.multihop.filter(|_| args.peer_as != Some(args.local_as));
    settings.extend(ttl.map(|ttl| format!("ebgp-multihop {ttl}")));
    settings.extend(peer.source.map(|source| format!("update-source {source}")));
    settings.extend(password.as_ref().map(|password| format!("password {password}")));
    if !args.no_bfd {
        settings.extend(["bfd", "bfd profile guideway"].map(str::to_owned));
    }
    settings.push("timers connect 5".to_owned());
    settings
}

/// Communities are set on the way out: `no-export` on a redistributed route would keep it from the peers.
fn outbound_map(family: &Family) -> String {
    let suffix = if family.tagged.is_empty() { "" } else { "-OUT" };
    format!("GUIDEWAY{}{suffix}", family.version)
}

fn route_maps(family: &Family) -> String {
    let (all, outbound) = (format!("GUIDEWAY{}", family.version), outbound_map(family));
    let entry = |map: &str, sequence: usize, list: &str, actions: &str| {
        format!(
            "route-map {map} permit {sequence}\n match {} address prefix-list {list}\n{actions}exit\n!\n",
            keyword(family)
        )
    };
    let mut text = prefix_list(family, &all, &family.prefixes) + &entry(&all, 10, &all, "");
    for (number, pool) in (1..).zip(&family.tagged) {
        let list = format!("{all}-{number}");
        text += &prefix_list(family, &list, &pool.prefixes);
        text += &entry(&outbound, number, &list, &set_communities(&pool.communities));
    }
    if !family.tagged.is_empty() {
        text += &entry(&outbound, family.tagged.len() + 1, &all, "");
    }
    text
}

fn keyword(family: &Family) -> &'static str {
    if family.version == 4 { "ip" } else { "ipv6" }
}

fn prefix_list(family: &Family, name: &str, prefixes: &[(IpAddr, u32)]) -> String {
    let (ip, host_length) = (keyword(family), family.host_length);
    let mut text = String::new();
    for (number, (address, length)) in (1..).zip(prefixes) {
        let hosts = if *length < u32::from(host_length) {
            format!(" ge {host_length}")
        } else {
            String::new()
        };
        text += &format!("{ip} prefix-list {name} seq {number} permit {address}/{length}{hosts}\n");
    }
    text
}

fn set_communities(communities: &[Community]) -> String {
    let (mut standard, mut large) = (String::new(), String::new());
    for community in communities {
        match community {
            Community::Standard(asn, value) => standard += &format!(" {asn}:{value}"),
            Community::Large(asn, first, second) => large += &format!(" {asn}:{first}:{second}"),
        }
    }
    let lines = [("community", standard), ("large-community", large)].into_iter();
    let lines = lines
        .filter(|(_, values)| !values.is_empty())
        .map(|(kind, values)| format!(" set {kind}{values}\n"));
    lines.collect()
}
