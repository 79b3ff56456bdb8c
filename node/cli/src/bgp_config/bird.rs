//! Renders bird.conf for BIRD 2.

use std::net::IpAddr;

use super::community::Community;
use super::{BFD_INTERVAL_MS, Family, NOTE, Speaker};

pub(super) fn render(speaker: &Speaker<'_>) -> String {
    let Speaker { args, router_id, .. } = speaker;
    let mut text = format!(
        "# {NOTE}\nlog syslog all;\nrouter id {router_id};\n\nprotocol device {{}}\n\n\
         protocol direct {{\n  interface \"lo\";\n  ipv4;\n  ipv6;\n}}\n"
    );
    if !args.no_bfd {
        let timers = format!("interval {BFD_INTERVAL_MS} ms; multiplier 3;");
        text += &format!("\nprotocol bfd {{\n  interface \"*\" {{ {timers} }};\n  multihop {{ {timers} }};\n}}\n");
    }
    let (local, bfd) = (args.local_as, if args.no_bfd { "off" } else { "on" });
    let remote = args
        .peer_as
        .map_or("external".to_owned(), |number| format!("as {number}"));
    let hops = args
        .multihop
        .map_or("direct".to_owned(), |ttl| format!("multihop {ttl}"));
    let password =
        (speaker.password.as_ref()).map_or(String::new(), |password| format!("password \"{password}\";\n  "));
    for family in &speaker.families {
        let (version, export) = (family.version, export(family));
        text += &format!(
            "\ndefine GUIDEWAY{version} = {};\n",
            host_routes(family, &family.prefixes)
        );
        for (number, peer) in (1..).zip(&family.peers) {
            let (address, source) = (
                peer.address,
                peer.source.map_or(String::new(), |source| format!("{source} ")),
            );
            text += &format!(
                "\nprotocol bgp guideway{version}_{number} {{\n  local {source}as {local};\n  neighbor {address} {remote};\n  {hops};\n  \
                 {password}bfd {bfd};\n  graceful restart off;\n  connect delay time 1;\n  connect retry time 5;\n  \
                 error wait time 1, 10;\n  ipv{version} {{\n    import none;\n    export {export};\n    next hop self;\n  }};\n}}\n"
            );
        }
    }
    text
}

/// The prefix set of the host routes within `prefixes`.
fn host_routes(Family { host_length, .. }: &Family, prefixes: &[(IpAddr, u32)]) -> String {
    let patterns =
        (prefixes.iter()).map(|(address, length)| format!("{address}/{length}{{{host_length},{host_length}}}"));
    format!("[ {} ]", patterns.collect::<Vec<String>>().join(", "))
}

fn export(family: &Family) -> String {
    let version = family.version;
    if family.tagged.is_empty() {
        return format!("where net ~ GUIDEWAY{version}");
    }
    let mut filter = "filter {\n".to_owned();
    for pool in &family.tagged {
        filter += &format!("      if net ~ {} then {{\n", host_routes(family, &pool.prefixes));
        for community in &pool.communities {
            filter += &match community {
                Community::Standard(asn, value) => format!("        bgp_community.add(({asn}, {value}));\n"),
                Community::Large(asn, first, second) => {
                    format!("        bgp_large_community.add(({asn}, {first}, {second}));\n")
                }
            };
        }
        filter += "      }\n";
    }
    filter + &format!("      if net ~ GUIDEWAY{version} then accept;\n      reject;\n    }}")
}
