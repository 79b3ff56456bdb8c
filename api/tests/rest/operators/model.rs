//! The outcome for each client, from the JSON of a service. It follows the manual, and uses no code of the product.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde_json::Value;

use super::reach::{Client, Destination, NAMES, Outcome, Servers, ServiceName, Target, clients};
use super::spec::{self, items, text, texts};

/// A service's claim to one destination.
pub(super) struct Claim {
    pub(super) specificity: Specificity,
    pub(super) outcome: Outcome,
}

/// Of the sites that match a name, the greatest gets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Specificity {
    /// The service reads no name, so it cannot share its port.
    WholePort,
    DefaultSite,
    /// With the length of its suffix.
    Wildcard(usize),
    Exact,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Listener {
    Tcp,
    Udp,
    Http,
    Tls,
    Quic,
}

/// The claims of a service on one of its addresses. `certificate` is the domain of the one that it names.
pub(super) fn claims(
    service: &ServiceName,
    spec: &Value,
    address: Option<IpAddr>,
    certificate: Option<&String>,
) -> Vec<(Destination, Claim)> {
    let refused = refused(spec);
    let mut claims = Vec::new();
    for (listener, port, server_port) in listeners(spec) {
        let outcome = Outcome {
            service: service.clone(),
            refused: refused.clone(),
            target: target(spec, server_port),
            certificate: certificate.filter(|_| listener == Listener::Tls).cloned(),
        };
        for name in NAMES {
            let Some(specificity) = specificity(spec, name) else {
                continue;
            };
            let destination = Destination {
                address,
                is_udp: matches!(listener, Listener::Udp | Listener::Quic),
                port,
                name,
            };
            let outcome = outcome.clone();
            claims.push((destination, Claim { specificity, outcome }));
        }
    }
    claims
}

/// Each listener with its port, and the port of the servers that name none.
fn listeners(spec: &Value) -> Vec<(Listener, u16, u16)> {
    let http_ports = match spec.get("httpPorts") {
        Some(listed) => items(listed).map(port_number).collect(),
        None => vec![80],
    };
    let mut listeners = Vec::new();
    for port in items(&spec["ports"]).map(port_number) {
        if !spec::is_site(spec) {
            let listener = if spec::is_udp(spec) {
                Listener::Udp
            } else {
                Listener::Tcp
            };
            let last = spec["clientPolicy"]["portRange"].get("end").map_or(port, port_number);
            listeners.extend((port..=last.max(port)).map(|dialed| (listener, dialed, port)));
        } else if http_ports.contains(&port) {
            listeners.push((Listener::Http, port, port));
        } else {
            listeners.push((Listener::Tls, port, port));
            if spec["quic"] == true {
                listeners.push((Listener::Quic, port, port));
            }
        }
    }
    listeners
}

pub(super) fn port_number(port: &Value) -> u16 {
    u16::try_from(port.as_u64().expect("a number")).expect("a port")
}

fn specificity(spec: &Value, name: &str) -> Option<Specificity> {
    if spec::is_redirect(spec) {
        return Some(Specificity::DefaultSite);
    }
    if !spec::is_site(spec) {
        return Some(Specificity::WholePort);
    }
    let of_hostname = |hostname: &str| match hostname.strip_prefix('*') {
        Some("") => Some(Specificity::DefaultSite),
        Some(suffix) => name.ends_with(suffix).then_some(Specificity::Wildcard(suffix.len())),
        None => (hostname == name).then_some(Specificity::Exact),
    };
    texts(&spec["hostnames"]).into_iter().filter_map(of_hostname).max()
}

fn target(spec: &Value, port: u16) -> Target {
    if spec::is_redirect(spec) {
        return Target::Redirect;
    }
    let mut active = servers(spec, "endpoints", port);
    let mut standby = servers(spec, "standby", port);
    if active.is_empty() || spec["singleWriter"] == true {
        active.append(&mut standby);
    }
    if active.is_empty() {
        return Target::Nothing;
    }
    let seconds = |timeout: &str| timeout.trim_end_matches('s').parse().expect("seconds");
    Target::Servers(Servers {
        active,
        standby,
        get_proxy_header: spec["proxyProtocol"].is_string() || spec["backendPolicy"]["proxyProtocol"].is_object(),
        idle_timeout: spec["idleTimeout"].as_str().map(seconds).map(Duration::from_secs),
    })
}

/// The servers of a list that have a weight. A single writer counts with all that it lists, since no node elects one in this test.
fn servers(spec: &Value, list: &str, port: u16) -> BTreeSet<SocketAddr> {
    let mut servers = BTreeSet::new();
    for endpoint in texts(&spec[list]) {
        let (name, host, own_port) = spec::endpoint(endpoint);
        let port = own_port.unwrap_or(port);
        let keys = [&format!("{host}:{port}"), host, name.unwrap_or(host)];
        let weight = keys.into_iter().find_map(|key| spec["weights"][key].as_u64());
        if weight != Some(0) || spec["singleWriter"] == true {
            servers.insert(SocketAddr::new(host.parse().expect("an address"), port));
        }
    }
    servers
}

/// The clients that one of a service's restrictions keeps out.
pub(super) fn refused(spec: &Value) -> BTreeSet<Client> {
    let trust = &spec["clientPolicy"]["clientCertificate"];
    let needs_certificate = items(&trust["caCertificateRefs"]).next().is_some() && trust["optional"] != true;
    let is_admitted = |client: &Client| {
        lists_admit(spec, client.address)
            && rules_admit(&spec["clientPolicy"]["authorization"], client.address)
            && (client.has_certificate || !needs_certificate)
    };
    clients().filter(|client| !is_admitted(client)).collect()
}

fn lists_admit(spec: &Value, client: IpAddr) -> bool {
    let allowed = texts(&spec["allow"]);
    let denied = texts(&spec["deny"]);
    decide(client, &allowed, &denied).unwrap_or(allowed.is_empty())
}

fn rules_admit(authorization: &Value, client: IpAddr) -> bool {
    let networks = |action: &str| {
        let rules = items(&authorization["rules"]).filter(|rule| text(&rule["action"]) == action);
        Vec::from_iter(rules.flat_map(|rule| texts(&rule["principal"]["clientCIDRs"])))
    };
    let default = authorization.is_null() || authorization["defaultAction"] == "Allow";
    decide(client, &networks("Allow"), &networks("Deny")).unwrap_or(default)
}

/// The longest matching prefix decides. `None` if there is no match.
fn decide(client: IpAddr, allowed: &[&str], denied: &[&str]) -> Option<bool> {
    let longest = |networks: &[&str]| {
        networks
            .iter()
            .filter_map(|network| prefix_match(network, client))
            .max()
    };
    match (longest(allowed), longest(denied)) {
        (None, None) => None,
        (allowed, denied) => Some(allowed > denied),
    }
}

/// The length of a network's prefix, if it has the client.
fn prefix_match(network: &str, client: IpAddr) -> Option<u32> {
    if network == "any" {
        return Some(0);
    }
    let (first, length) = network.split_once('/').unwrap_or((network, ""));
    let (common_bits, all_bits) = match (first.parse().expect("an address"), client) {
        (IpAddr::V4(first), IpAddr::V4(client)) => ((first.to_bits() ^ client.to_bits()).leading_zeros(), 32),
        (IpAddr::V6(first), IpAddr::V6(client)) => ((first.to_bits() ^ client.to_bits()).leading_zeros(), 128),
        _ => return None,
    };
    let length = length.parse().unwrap_or(all_bits);
    (common_bits >= length).then_some(length)
}
