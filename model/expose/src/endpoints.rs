//! The ports, the endpoints and their weights. An endpoint with the port 0 has the ports of the listeners.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use guideway_resources::resource::BackendEndpoint;
use guideway_resources::{SERVER_NAME_RULE, is_server_name};

use crate::check::Check;
use crate::manifest::Protocol;
use crate::request::MAX_ITEMS;
use crate::{Error, Service, invalid};

#[derive(Clone, Debug)]
pub(crate) struct Weight {
    /// As in the request.
    pub(crate) text: String,
    pub(crate) endpoint: BackendEndpoint,
    pub(crate) weight: u32,
}

/// Reads `[NAME=]HOST[:PORT]`.
pub(crate) fn endpoint(text: &str) -> Result<BackendEndpoint, String> {
    let Some((name, address)) = text.split_once('=') else {
        return unnamed_endpoint(text);
    };
    if !is_server_name(name) {
        return Err(format!("has an invalid server name, which {SERVER_NAME_RULE}"));
    }
    let mut endpoint = unnamed_endpoint(address)?;
    endpoint.server = Some(name.to_owned());
    Ok(endpoint)
}

fn unnamed_endpoint(text: &str) -> Result<BackendEndpoint, String> {
    if text.parse::<IpAddr>().is_ok() || is_hostname(text) {
        return Ok(BackendEndpoint::new(text, 0));
    }
    // An IPv6 address in brackets, without a port.
    if let Ok(address) = format!("{text}:0").parse::<SocketAddr>() {
        return Ok(BackendEndpoint::new(&address.ip().to_string(), 0));
    }
    let endpoint = match (text.parse::<SocketAddr>(), text.split_once(':')) {
        (Ok(address), _) => Some(BackendEndpoint::new(&address.ip().to_string(), address.port())),
        (_, Some((host, port))) if is_hostname(host) => port.parse().ok().map(|port| BackendEndpoint::new(host, port)),
        _ => None,
    };
    match endpoint {
        Some(endpoint) if endpoint.port > 0 => Ok(endpoint),
        _ => Err("must be HOST:PORT or HOST, such as 10.0.0.1:5432, [2001:db8::1]:5432 or db.example.com".to_owned()),
    }
}

/// Digits and dots alone are a mistyped IPv4 address.
fn is_hostname(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
        && text.chars().any(|c| c.is_ascii_alphabetic())
}

pub(crate) fn standby(text: &str) -> Result<BackendEndpoint, String> {
    let mut endpoint = endpoint(text)?;
    endpoint.backup = true;
    Ok(endpoint)
}

/// SRV records name their own ports.
fn has_listener_ports(endpoint: &BackendEndpoint) -> bool {
    endpoint.port == 0 && endpoint.srv.is_none()
}

fn share_port(one: &BackendEndpoint, other: &BackendEndpoint) -> bool {
    one.port == 0 || other.port == 0 || one.port == other.port
}

/// Whether two endpoints are on one host, and have the same port if both have one.
pub(crate) fn overlap(one: &BackendEndpoint, other: &BackendEndpoint) -> bool {
    one.ip == other.ip && one.hostname == other.hostname && one.srv == other.srv && share_port(one, other)
}

/// Whether a request's endpoint selects one of the service, by its address or by the name of its server.
fn selects(selector: &BackendEndpoint, endpoint: &BackendEndpoint) -> bool {
    overlap(selector, endpoint)
        || (share_port(selector, endpoint) && endpoint.server.is_some() && selector.hostname == endpoint.server)
}

/// [`shown`], after the name of its server.
pub(crate) fn shown_with_name(endpoint: &BackendEndpoint) -> String {
    match &endpoint.server {
        Some(name) => format!("{name}={}", shown(endpoint)),
        None => shown(endpoint),
    }
}

/// An endpoint as a request has it.
pub(crate) fn shown(endpoint: &BackendEndpoint) -> String {
    let name = endpoint
        .hostname
        .as_ref()
        .or(endpoint.srv.as_ref().map(|srv| &srv.name));
    let name = name.cloned().unwrap_or_default();
    match (endpoint.ip, endpoint.port) {
        (Some(ip), 0) => ip.to_string(),
        (Some(ip), port) => SocketAddr::new(ip, port).to_string(),
        (None, 0) => name,
        (None, port) => format!("{name}:{port}"),
    }
}

impl Service {
    /// Adds and removes endpoints among the stored ones.
    pub(crate) fn add_and_remove(&mut self) -> Result<(), Error> {
        let has_route_per_port = self.has_route_per_port();
        // A new server is usually like the others.
        let ports = BTreeSet::from_iter(self.endpoints.iter().map(|one| one.port));
        let usual_port = ports.first().copied().filter(|_| ports.len() == 1);
        for removed in &self.removed {
            let (text, stored) = (shown(removed), self.endpoints.iter().chain(&self.standbys));
            if !stored.clone().any(|one| selects(removed, one)) {
                let all = Vec::from_iter(stored.map(shown_with_name)).join(", ");
                return Err(invalid(
                    "removeEndpoints",
                    format!("{text}: the service has no such endpoint; it has [{all}]"),
                ));
            }
            if has_route_per_port && removed.port > 0 {
                let rule = format!("{text}: omit the port, because each server has all ports of the service");
                return Err(invalid("removeEndpoints", rule));
            }
            self.endpoints.retain(|one| !selects(removed, one));
            self.standbys.retain(|one| !selects(removed, one));
        }
        for mut added in self.added.clone() {
            if let Some(port) = usual_port.filter(|_| added.port == 0) {
                added.port = port;
            }
            self.standbys.retain(|one| !overlap(one, &added));
            match self.endpoints.iter_mut().find(|one| overlap(one, &added)) {
                Some(known) if added.server.is_some() => known.server = added.server,
                Some(_) => {}
                None => self.endpoints.push(added),
            }
        }
        if self.endpoints.is_empty() && !self.removed.is_empty() {
            let add = self.naming.of("addEndpoints");
            let rule = format!("would leave no endpoint; give another with {add}, or delete the service");
            return Err(invalid("removeEndpoints", rule));
        }
        Ok(())
    }

    /// Checks the fields, once the omitted ones have their stored values, and gives the endpoints their weights.
    pub(crate) fn complete(&mut self) -> Result<(), Error> {
        if self.redirects() {
            return self.check_redirect();
        }
        if let Some((field, rule)) = self.problem() {
            return Err(invalid(field, rule));
        }
        // A server's weight goes first, so that one of its endpoints can have another.
        self.weights.sort_by_key(|weight| weight.endpoint.port > 0);
        for Weight { text, endpoint, weight } in &self.weights {
            if self.has_route_per_port() && endpoint.port > 0 {
                return Err(invalid(
                    "weights",
                    format!("{text}: omit the port, because a server has one weight for all"),
                ));
            }
            let all = self.endpoints.iter_mut().chain(&mut self.standbys);
            let is_of_listener = endpoint.port == 0 || endpoint.port == self.ports[0];
            let own =
                Vec::from_iter(all.filter(|given| selects(endpoint, given) && (given.port > 0 || is_of_listener)));
            if own.is_empty() {
                return Err(invalid(
                    "weights",
                    format!(
                        "{text}: the service has no such endpoint; add it with {}",
                        self.naming.of("endpoints")
                    ),
                ));
            }
            own.into_iter().for_each(|given| given.weight = *weight);
        }
        Ok(())
    }

    /// A redirect has no route, so only the settings of its listeners apply.
    fn check_redirect(&self) -> Result<(), Error> {
        let has_servers = !(self.endpoints.is_empty() && self.standbys.is_empty() && self.weights.is_empty());
        let has_check = self.check.is_some() || self.check_interval.is_some() || self.check_secret.is_some();
        let has_switch =
            self.single_writer || self.close_on_down || self.acme || self.quic || self.certificate.is_some();
        if self.ports.is_empty() {
            Err(invalid("ports", "is required for a new service"))
        } else if self.protocol() != Protocol::Tcp
            || has_servers
            || has_check
            || has_switch
            || self.has_backend_settings()
        {
            let others = ["ports", "addresses", "allow"]
                .map(|field| self.naming.of(field))
                .join(", ");
            let policy = self.naming.of("clientPolicy");
            let rule = format!("makes a service without endpoints, which takes only {others} and {policy}");
            Err(invalid("redirectToHTTPS", rule))
        } else {
            Ok(())
        }
    }

    /// The first field that contradicts the others, and its rule.
    fn problem(&self) -> Option<(&'static str, String)> {
        let has_ports = BTreeSet::from_iter(self.endpoints.iter().chain(&self.standbys).map(has_listener_ports));
        let (is_tls, is_udp) = (self.protocol() == Protocol::Tls, self.is_udp());
        let has_no_probe = is_udp || matches!(self.check, Some(Check::Off | Check::Passive));
        let [hostnames, acme, certificate, allow, check, single_writer] =
            ["hostnames", "acme", "certificate", "allow", "check", "singleWriter"].map(|field| self.naming.of(field));
        Some(match self.ports.len() {
            0 => ("ports", "is required for a new service".into()),
            _ if self.endpoints.is_empty() => ("endpoints", "is required for a new service".into()),
            _ if self.backend_endpoints().len() > MAX_ITEMS => (
                "endpoints",
                "must be at most 1000, counting each port of a server".into(),
            ),
            _ if is_tls && self.hostnames.is_empty() => ("hostnames", "is required for TLS".into()),
            _ if !is_tls && !self.hostnames.is_empty() => ("hostnames", "is only for the protocol TLS".into()),
            _ if self.acme && !is_tls => ("acme", format!("needs {hostnames}")),
            _ if self.certificate.is_some() && !is_tls => {
                ("certificate", format!("needs {hostnames}; \"*\" stands for any name"))
            }
            _ if self.certificate.is_some() && self.acme => ("certificate", format!("cannot be combined with {acme}")),
            _ if self.acme && self.is_default_site() => (
                "acme",
                format!("cannot order a certificate for \"*\"; use {certificate}"),
            ),
            _ if self.quic && !is_tls => ("quic", format!("needs {hostnames}")),
            _ if self.issuer.is_some() && !self.acme => ("issuer", format!("needs {acme}")),
            _ if self.acl.is_some() && self.client_policy.get("authorization").is_some() => {
                ("clientPolicy", format!("must not have authorization beside {allow}"))
            }
            _ if self.single_writer && (is_udp || self.quic) => {
                ("singleWriter", "does not work with UDP or QUIC".into())
            }
            _ if self.close_on_down && has_no_probe => (
                "closeOnDown",
                format!("needs TCP and an active health check; give another {check}, or reset it"),
            ),
            _ if self.check_interval.is_some() && !self.check.as_ref().is_some_and(Check::has_probe) => (
                "checkInterval",
                format!("needs an active health check; give another {check}"),
            ),
            _ if self.check_secret.is_some() && !self.check.as_ref().is_some_and(Check::logs_in) => (
                "checkSecret",
                format!("needs {check} postgresql, mysql, galera or redis"),
            ),
            1 => return None,
            count if count > BTreeSet::from_iter(&self.ports).len() => ("ports", "has a port twice".into()),
            _ if is_tls || self.single_writer => {
                ("ports", format!("must be one port with {hostnames} or {single_writer}"))
            }
            _ if has_ports.len() > 1 => (
                "endpoints",
                "with several ports, give a port for every endpoint or for none".into(),
            ),
            _ => return None,
        })
    }

    pub(crate) fn has_route_per_port(&self) -> bool {
        self.ports.len() > 1 && self.endpoints.iter().any(has_listener_ports)
    }

    /// `spec.endpoints` of the Backend.
    pub(crate) fn backend_endpoints(&self) -> Vec<BackendEndpoint> {
        let mut endpoints = Vec::new();
        for endpoint in self.endpoints.iter().chain(&self.standbys) {
            let ports = if has_listener_ports(endpoint) {
                &self.ports[..]
            } else {
                &[endpoint.port]
            };
            endpoints.extend(ports.iter().map(|port| BackendEndpoint {
                port: *port,
                ..endpoint.clone()
            }));
        }
        endpoints
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_needs_a_host_and_a_valid_port_if_it_has_one() {
        for text in ["10.0.0.1:80", "[::1]:80", "db.lan:80", "db", "10.0.0.1", "fe::1:80"] {
            assert_eq!(endpoint(text).as_ref().map(shown).as_deref(), Ok(text));
        }
        assert_eq!(endpoint("[fe::1]"), endpoint("fe::1"));
        for wrong in [
            "",
            ":80",
            "db:0",
            "db:65536",
            "10.0.0.1:0",
            "10.0.0.256:80",
            "10.0.0.256",
            "a b:80",
        ] {
            assert!(endpoint(wrong).is_err(), "{wrong}");
        }
    }
}
