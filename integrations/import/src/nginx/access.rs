//! `allow`, `deny`, `limit_conn` and the inbound PROXY protocol.

use std::collections::BTreeSet;

use ipnet::IpNet;
use serde_json::{Value, json};

use super::Scope;
use crate::acl::{self, Acl};
use crate::report::Problem;
use crate::tree::Node;
use crate::units;

/// The fields of a ClientTrafficPolicy that admit and limit clients.
pub(super) fn policy(scope: &Scope<'_>, has_ipv6: bool, is_udp: bool) -> Result<Value, Problem> {
    let mut policy = Value::Null;
    let mut rules = Vec::new();
    for rule in scope.all("allow deny") {
        rules.extend(
            networks(rule)?
                .into_iter()
                .map(|network| (network, rule.name() == "allow")),
        );
    }
    let networks: BTreeSet<IpNet> = rules.iter().map(|(network, _)| *network).collect();
    let acl = Acl::evaluate(&networks, has_ipv6, |source| {
        rules
            .iter()
            .find(|(network, _)| network.contains(&source))
            .is_none_or(|(_, allows)| *allows)
    });
    if !acl.allows_all() {
        policy["authorization"] = acl.authorization();
    }
    for limit in scope
        .all("limit_conn")
        .into_iter()
        .filter(|_| !scope.is_on("limit_conn_dry_run"))
    {
        let prefix = format!("zone={}:", limit.value());
        let zones = scope.stream.all("limit_conn_zone");
        let zone = zones
            .into_iter()
            .find(|zone| zone.args().iter().any(|word| word.starts_with(&prefix)));
        let field = match zone.map(Node::value) {
            Some("$binary_remote_addr" | "$remote_addr") if !is_udp => "perClient",
            Some("$server_port") if !is_udp => "value",
            _ => return Err(Problem::access(limit.line, "this `limit_conn`")),
        };
        let count = units::number(limit.line, limit.args().get(1).unwrap_or(&""))?;
        let slot = &mut policy["connection"]["connectionLimit"][field];
        *slot = json!(slot.as_u64().unwrap_or(u64::MAX).min(count.into()));
    }
    Ok(policy)
}

/// `proxyProtocol` of a listener. nginx reads every peer's header, and believes only those of `set_real_ip_from`.
pub(super) fn proxy_protocol(scope: &Scope<'_>, uses_address: bool) -> Result<Value, Problem> {
    let mut trusted = Vec::new();
    for peer in scope.all("set_real_ip_from") {
        trusted.extend(networks(peer)?.iter().map(IpNet::to_string));
    }
    if trusted.is_empty() && !uses_address {
        return Ok(json!({ "trustedCIDRs": ["0.0.0.0/0", "::/0"] }));
    }
    if trusted.is_empty() {
        // The list must not be empty, and no peer has this address.
        trusted.push("0.0.0.0/32".to_owned());
    }
    Ok(json!({ "trustedCIDRs": trusted, "ignoreUntrusted": true }))
}

fn networks(rule: &Node) -> Result<Vec<IpNet>, Problem> {
    let found = match rule.value() {
        "all" => acl::parse("::/0"),
        "unix:" => Some(Vec::new()),
        // Unlike HAProxy, nginx never compares an IPv4 client with an IPv6 network.
        text if text.contains(':') => text
            .parse::<IpNet>()
            .or_else(|_| format!("{text}/128").parse::<IpNet>())
            .ok()
            .map(|network: IpNet| vec![network.trunc()]),
        text => acl::parse(text),
    };
    found.ok_or_else(|| Problem::access(rule.line, &format!("`{} {}`", rule.name(), rule.value())))
}
