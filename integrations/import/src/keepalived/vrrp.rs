//! `vrrp_instance`: its addresses become IPAddressPools.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::Format;
use crate::report::{Problem, Report, is_one_of};
use crate::service::{Config, Pool};
use crate::tree::Node;

pub(super) fn translate(report: &Report<'_>, instance: &Node, config: &mut Config) -> Result<(), Problem> {
    // The other directives configure the election, which Guideway replaces.
    for directive in &instance.children {
        let name = directive.name();
        let consequence = match name {
            "virtual_routes" | "virtual_rules" => {
                return Err(Problem::new(
                    directive.line,
                    format!("`{name}` cannot be translated: Guideway moves only addresses"),
                ));
            }
            "use_vmac" => "the address uses its owner's MAC address",
            "unicast_peer" => "the nodes must share the address's segment",
            _ if name.starts_with("track_") => "a node gives up an address when it cannot serve it",
            _ if name.starts_with("notify") || name == "smtp_alert" => {
                "nothing is run or sent when an address moves; watch AddressMoved Events"
            }
            // They choose among the old machines, each of which serves the address alike.
            _ if is_one_of(name, "priority preempt preempt_delay") => {
                report.skip(directive.line, name);
                continue;
            }
            _ => continue,
        };
        report.warn(directive.line, format!("`{name}` is not translated: {consequence}"));
    }
    let mut by_interface: BTreeMap<Option<&str>, BTreeMap<IpAddr, usize>> = BTreeMap::new();
    for entry in instance
        .all("virtual_ipaddress virtual_ipaddress_excluded")
        .into_iter()
        .flat_map(|block| &block.children)
    {
        let text = entry.name().split('/').next().unwrap_or_default();
        let address = text
            .parse()
            .map_err(|_| Problem::new(entry.line, format!("{:?} is not an IP address", entry.name())))?;
        let device = entry.args().into_iter().skip_while(|word| *word != "dev").nth(1);
        let interface = device.or(instance.last("interface").map(Node::value));
        by_interface.entry(interface).or_default().insert(address, entry.line);
    }
    if by_interface.is_empty() {
        report.warn(
            instance.line,
            "this instance is not translated: it has no `virtual_ipaddress`",
        );
    }
    for (interface, mut addresses) in by_interface {
        // Pools must not overlap.
        addresses.retain(|address, _| !config.floating.contains_key(address));
        if addresses.is_empty() {
            continue;
        }
        let mut spec = Pool::spec_for(addresses.keys());
        spec.interface = interface.map(str::to_owned);
        config.floating.append(&mut addresses);
        config.pools.push(Pool {
            format: Format::Keepalived,
            line: instance.line,
            title: instance.words.join(" "),
            name: report.name(
                "IPAddressPool",
                &format!("{} {interface:?}", instance.line),
                instance.value(),
            ),
            spec,
        });
    }
    Ok(())
}
