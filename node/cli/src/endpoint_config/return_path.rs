//! The routing rules of endpoints with `preserveClientAddress`: what a host sends from a service port goes to a floating address.
//!
//! One script serves all endpoints. Each host applies only the rules of its own addresses, with the first gateway on its subnet.

use std::collections::BTreeMap;
use std::net::IpAddr;

use guideway_wire::pool::PoolSpec;

const SCRIPT_FILE: &str = "/usr/local/sbin/guideway-return-paths";
const UNIT: &str = "guideway-return-paths.service";

/// A port's routing table is this plus its number.
const FIRST_TABLE: u32 = 26_400_000;

/// The protocol `kernel` keeps systemd-networkd from removing rule and route.
const FUNCTION: &str = r#"# return_path FAMILY ADDRESS SOURCE PORTS TABLE GATEWAY...
return_path() {
  family=$1 address=$2 from=$3 ports=$4 table=$5
  shift 5
  [ -n "$(ip "$family" -o address show to "$address")" ] || return 0
  for gateway; do
    [ -z "$(ip "$family" -o address show to "$gateway")" ] || continue
    ip "$family" route replace default via "$gateway" table "$table" protocol kernel 2>/dev/null || continue
    # While a rule is replaced, replies bypass the nodes and their clients reset the connections. ip shows 53-53 as 53.
    shown=${ports#"${ports#*-}"-}
    ! ip "$family" rule show table "$table" | grep -qF "from $from iif lo sport $shown " || return 0
    rule="priority 26 from $from iif lo sport $ports table $table protocol kernel"
    # shellcheck disable=SC2086
    { ip "$family" rule del $rule 2>/dev/null || true; ip "$family" rule add $rule; }
    return 0
  done
  echo "no floating address ($*) is on a subnet of this host; add one to an IPAddressPool with purpose Source" >&2
  return 1
}
"#;

/// Routing rules match an ICMP error's type and code as its destination port.
const UNREACHABLE_FUNCTION: &str = r#"# return_unreachable FAMILY ADDRESS PROTOCOL TYPE_AND_CODE TABLE: the nodes must see that a UDP port is closed
return_unreachable() {
  [ -n "$(ip "$1" -o address show to "$2")" ] || return 0
  rule="priority 26 from $2 iif lo ipproto $3 dport $4 table $5 protocol kernel"
  # shellcheck disable=SC2086
  { ip "$1" rule del $rule 2>/dev/null || true; ip "$1" rule add $rule; }
}
"#;

#[derive(Debug, Default)]
struct Rule {
    /// A UDP socket may have no source address yet when the kernel routes its datagram.
    has_udp: bool,
    gateways: Vec<IpAddr>,
}

/// By endpoint address, first port and last port.
#[derive(Debug, Default)]
pub(super) struct ReturnPaths(BTreeMap<(IpAddr, u16, u16), Rule>);

impl ReturnPaths {
    pub(super) fn of(pools: &[PoolSpec]) -> ReturnPaths {
        let mut rules: BTreeMap<_, Rule> = BTreeMap::new();
        for spec in pools {
            for path in &spec.return_paths {
                let rule = rules.entry((path.address, path.port, path.end_port)).or_default();
                rule.has_udp |= spec.route_kind == "UDPRoute";
                for &gateway in &path.gateways {
                    if !rule.gateways.contains(&gateway) {
                        rule.gateways.push(gateway);
                    }
                }
            }
        }
        ReturnPaths(rules)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The rules have no protocol, because the nodes probe those of UDP routes with TCP.
    pub(super) fn sh(&self) -> String {
        let calls = self.0.iter().map(|((address, first, last), rule)| {
            let family = if address.is_ipv4() { "-4" } else { "-6" };
            let from = if rule.has_udp {
                "all".to_owned()
            } else {
                address.to_string()
            };
            // The kernel takes no range that includes port 65535.
            let (last, table) = ((*last).min(u16::MAX - 1), FIRST_TABLE + u32::from(*first));
            let gateways: String = rule.gateways.iter().map(|gateway| format!(" {gateway}")).collect();
            let unreachable = if address.is_ipv4() { "1 771" } else { "58 260" };
            let unreachable = rule
                .has_udp
                .then(|| format!("return_unreachable {family} {address} {unreachable} {table}\n"));
            format!(
                "return_path {family} {address} {from} {first}-{last} {table}{gateways}\n{}",
                unreachable.unwrap_or_default()
            )
        });
        let has_udp = self.0.values().any(|rule| rule.has_udp);
        let functions = [
            (!self.is_empty()).then_some(FUNCTION),
            has_udp.then_some(UNREACHABLE_FUNCTION),
        ];
        functions
            .into_iter()
            .flatten()
            .map(str::to_owned)
            .chain(calls)
            .collect()
    }

    /// A unit and not a network file, which would replace the one that configures the interface.
    pub(super) fn systemd(&self) -> String {
        if self.is_empty() {
            return String::new();
        }
        format!(
            "cat >{SCRIPT_FILE} <<'END'\n#!/bin/sh\nset -eu\n{}END\nchmod 755 {SCRIPT_FILE}\n\
             cat >/etc/systemd/system/{UNIT} <<'END'\n[Unit]\nDescription=Route replies through Guideway\n\
             Wants=network-online.target\nAfter=network-online.target\n\n[Service]\nType=oneshot\nRemainAfterExit=yes\n\
             ExecStart={SCRIPT_FILE}\n\n[Install]\nWantedBy=multi-user.target\nEND\n\
             systemctl daemon-reload\nsystemctl enable {UNIT}\nsystemctl restart {UNIT}\n",
            self.sh()
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::endpoint_config::tests::pool_with;

    #[test]
    fn routes_with_one_endpoint_share_its_rule() {
        let pool = |kind: &str, port: u16, gateway: &str| {
            let path = json!({"address": "192.0.2.21", "port": port, "endPort": port, "gateways": [gateway]});
            pool_with(json!({"routeKind": kind, "returnPaths": [path]}))
        };
        let paths = ReturnPaths::of(&[
            pool_with(json!({})),
            pool("TCPRoute", 53, "192.0.2.101"),
            pool("UDPRoute", 53, "192.0.2.100"),
            pool("TCPRoute", 5432, "192.0.2.100"),
        ]);
        assert_eq!(
            paths.sh().strip_prefix(&[FUNCTION, UNREACHABLE_FUNCTION].concat()),
            Some(
                "return_path -4 192.0.2.21 all 53-53 26400053 192.0.2.101 192.0.2.100\n\
                 return_unreachable -4 192.0.2.21 1 771 26400053\n\
                 return_path -4 192.0.2.21 192.0.2.21 5432-5432 26405432 192.0.2.100\n"
            )
        );
        assert!(paths.systemd().contains(&paths.sh()));
        assert_eq!(ReturnPaths::default().sh() + &ReturnPaths::default().systemd(), "");
    }
}
