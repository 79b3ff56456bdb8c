//! `allow`, `deny`, `limit_conn` and the inbound PROXY protocol.

use std::collections::BTreeSet;

use guideway_resources::resource::{ClientProxyProtocol, ClientTrafficPolicySpec};
use ipnet::IpNet;

use super::Scope;
use crate::acl::{self, Acl};
use crate::report::Problem;
use crate::tree::Node;
use crate::units;

/// The fields of a ClientTrafficPolicy that admit and limit clients.
pub(super) fn policy(scope: &Scope<'_>, has_ipv6: bool, is_udp: bool) -> Result<ClientTrafficPolicySpec, Problem> {
    let mut policy = ClientTrafficPolicySpec::default();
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
    policy.authorization = acl.authorization();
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
        let limits = &mut policy.connection.connection_limit;
        let field = match zone.map(Node::value) {
            Some("$binary_remote_addr" | "$remote_addr") if !is_udp => &mut limits.per_client,
            Some("$server_port") if !is_udp => &mut limits.value,
            _ => return Err(Problem::access(limit.line, "this `limit_conn`")),
        };
        let count = units::number(limit.line, limit.args().get(1).unwrap_or(&""))?;
        *field = Some(field.map_or(count, |earlier| earlier.min(count)));
    }
    Ok(policy)
}

/// `proxyProtocol` of a listener. nginx reads every peer's header, and believes only those of `set_real_ip_from`.
pub(super) fn proxy_protocol(scope: &Scope<'_>, uses_address: bool) -> Result<ClientProxyProtocol, Problem> {
    let mut trusted = Vec::new();
    for peer in scope.all("set_real_ip_from") {
        trusted.extend(networks(peer)?.iter().map(IpNet::to_string));
    }
    let ignore_untrusted = !trusted.is_empty() || uses_address;
    if !ignore_untrusted {
        trusted = vec!["0.0.0.0/0".to_owned(), "::/0".to_owned()];
    } else if trusted.is_empty() {
        // The list must not be empty, and no peer has this address.
        trusted.push("0.0.0.0/32".to_owned());
    }
    Ok(ClientProxyProtocol {
        trusted_cidrs: trusted,
        ignore_untrusted,
        ..ClientProxyProtocol::default()
    })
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
