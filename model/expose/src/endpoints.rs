//! The ports, the endpoints and their weights. An endpoint with the port 0 has the ports of the listeners.

use std::net::{IpAddr, SocketAddr};

use guideway_resources::resource::{BackendEndpoint, ExposedService};
use guideway_resources::{SERVER_NAME_RULE, is_server_name};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::service::{MAX_ITEMS, Service};
use crate::{Error, Naming, invalid, settings};

/// The fields by which an entry of `backend.endpoints` selects the endpoints that it refines.
pub(crate) const ADDRESS_FIELDS: [&str; 3] = ["ip", "hostname", "port"];

/// The fields of a Backend's endpoint that a field of the service writes, and that field.
pub(crate) const OWN_FIELDS: [(&str, &str); 3] =
    [("weight", "weights"), ("server", "endpoints"), ("backup", "standby")];

/// The endpoints of a service that are gone after a change.
pub fn removed_endpoints(before: &ExposedService, after: &ExposedService) -> Vec<String> {
    let [before, after] = [before, after].map(|service| match Service::read(service, Naming::Fields) {
        Ok(read) => read.endpoints_with_ports(),
        Err(_) => Vec::new(),
    });
    let removed = before.iter().filter(|old| !after.iter().any(|new| overlap(old, new)));
    removed.map(shown).collect()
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

/// The address in an entry of `backend.endpoints`; `None` if it has SRV records, or is invalid.
pub(crate) fn refined_by(entry: &Value) -> Option<BackendEndpoint> {
    let selector = BackendEndpoint::deserialize(entry).ok()?;
    selector.srv.is_none().then_some(selector)
}

fn share_port(one: &BackendEndpoint, other: &BackendEndpoint) -> bool {
    one.port == 0 || other.port == 0 || one.port == other.port
}

/// Whether two endpoints are on one host, and have the same port if both have one.
pub(crate) fn overlap(one: &BackendEndpoint, other: &BackendEndpoint) -> bool {
    let is_same_name = match (&one.hostname, &other.hostname) {
        (Some(one), Some(other)) => one
            .trim_end_matches('.')
            .eq_ignore_ascii_case(other.trim_end_matches('.')),
        (one, other) => one == other,
    };
    one.ip == other.ip && is_same_name && share_port(one, other)
}

/// Whether a request's endpoint selects one of the service, by its address or by the name of its server.
pub(crate) fn selects(selector: &BackendEndpoint, endpoint: &BackendEndpoint) -> bool {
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
    let name = endpoint.hostname.clone().unwrap_or_default();
    match (endpoint.ip, endpoint.port) {
        (Some(ip), 0) => ip.to_string(),
        (Some(ip), port) => SocketAddr::new(ip, port).to_string(),
        (None, 0) => name,
        (None, port) => format!("{name}:{port}"),
    }
}

impl Service<'_> {
    /// Whether each port leads to the same port of the servers, which takes a route of its own.
    pub(crate) fn has_route_per_port(&self) -> bool {
        self.spec.ports.len() > 1 && self.endpoints.iter().any(|endpoint| endpoint.port == 0)
    }

    pub(crate) fn has_srv_endpoints(&self) -> bool {
        self.refinements().iter().any(|entry| entry.get("srv").is_some())
    }

    /// The entries of `backend.endpoints`.
    fn refinements(&self) -> &[Value] {
        let entries = self.spec.backend.get("endpoints").and_then(Value::as_array);
        entries.map_or(&[], Vec::as_slice)
    }

    /// Gives each endpoint the weight of the most specific key: one with a port before one without, and an address before a name.
    pub(crate) fn apply_weights(&mut self) -> Result<(), Error> {
        if self.spec.weights.len() > MAX_ITEMS {
            return Err(invalid("weights", format!("must have at most {MAX_ITEMS} items")));
        }
        let has_route_per_port = self.has_route_per_port();
        let first_port = self.spec.ports[0];
        let mut chosen: Vec<Option<((bool, bool), &str)>> = vec![None; self.endpoints.len()];
        for (text, &weight) in &self.spec.weights {
            let refuse = |rule: String| Err(invalid("weights", format!("{text}: {rule}")));
            let selector = endpoint(text).map_err(|rule| invalid("weights", format!("{text:?} {rule}")))?;
            if has_route_per_port && selector.port > 0 {
                return refuse("omit the port, because a server has one weight for all".to_owned());
            }
            let mut is_used = false;
            for (listed, chosen) in self.endpoints.iter_mut().zip(&mut chosen) {
                let has_port = listed.port > 0 || selector.port == 0 || selector.port == first_port;
                if !has_port || !selects(&selector, listed) {
                    continue;
                }
                is_used = true;
                let specificity = (selector.port > 0, overlap(&selector, listed));
                match *chosen {
                    Some((known, _)) if known > specificity => {}
                    Some((known, other)) if known == specificity && listed.weight != weight => {
                        return refuse(format!(
                            "{other} is the same endpoint with another weight; remove one of them"
                        ));
                    }
                    _ => {
                        listed.weight = weight;
                        *chosen = Some((specificity, text));
                    }
                }
            }
            if !is_used {
                let field = self.naming.of("endpoints");
                return refuse(format!("the service has no such endpoint; add it with {field}"));
            }
        }
        Ok(())
    }

    /// The endpoints, with one for each port of the service where they name none.
    fn endpoints_with_ports(&self) -> Vec<BackendEndpoint> {
        let mut endpoints = Vec::new();
        for endpoint in &self.endpoints {
            let ports = match endpoint.port {
                0 => &self.spec.ports[..],
                _ => &[endpoint.port],
            };
            endpoints.extend(ports.iter().map(|port| BackendEndpoint {
                port: *port,
                ..endpoint.clone()
            }));
        }
        endpoints
    }

    /// `spec.endpoints` of the Backend: the standbys last, and SRV records after the listed endpoints of their role.
    pub(crate) fn backend_endpoints(&self) -> Result<Vec<Value>, Error> {
        let listed = self.endpoints_with_ports();
        let mut entries = Vec::from_iter(listed.iter().map(without_default_weight));
        for (index, refinement) in self.refinements().iter().enumerate() {
            let Some(selector) = refined_by(refinement) else {
                entries.push(refinement.clone());
                continue;
            };
            let path = format!("backend.endpoints[{index}]");
            if let Some((name, field)) = OWN_FIELDS.iter().find(|(name, _)| refinement.get(name).is_some()) {
                return Err(invalid(
                    &path,
                    format!("must not have {name}; use {}", self.naming.of(field)),
                ));
            }
            let mut added = refinement.clone();
            if let Value::Object(fields) = &mut added {
                fields.retain(|name, _| !ADDRESS_FIELDS.contains(&name.as_str()));
            }
            let mut is_used = false;
            for (_, entry) in listed
                .iter()
                .zip(&mut entries)
                .filter(|(one, _)| overlap(&selector, one))
            {
                settings::add(entry, &added, &path)?;
                is_used = true;
            }
            if !is_used {
                let field = self.naming.of("endpoints");
                let rule = format!("must have the ip or hostname of an endpoint in {field}, or else srv");
                return Err(invalid(&path, rule));
            }
        }
        entries.sort_by_key(|entry| entry["backup"] == true);
        Ok(entries)
    }
}

fn without_default_weight(endpoint: &BackendEndpoint) -> Value {
    let mut entry = json!(endpoint);
    if endpoint.weight == 1
        && let Value::Object(fields) = &mut entry
    {
        fields.shift_remove("weight");
    }
    entry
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
