//! The flags `--port`, `--to`, `--add`, `--remove`, `--standby` and `--weight`. An endpoint without a port has the ports of the listeners.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use serde_json::{Value, json};

use super::check::Check;
use super::{ExposeArgs, ExposeError};
use crate::manifest;

/// A BackendTrafficPolicy has at most this many targets.
const MAX_PORTS: usize = 16;

#[derive(Clone, Debug)]
pub(super) struct Weight {
    /// As on the command line.
    text: String,
    endpoint: Value,
    weight: u32,
}

pub(super) fn endpoint(text: &str) -> Result<Value, String> {
    let without_port = || {
        let any_port = text
            .parse()
            .map_or_else(|_| format!("{text}:1"), |ip: IpAddr| SocketAddr::new(ip, 1).to_string());
        manifest::endpoint(&any_port).map(without_port)
    };
    let rule = "must be HOST:PORT or HOST, such as 10.0.0.1:5432, [2001:db8::1]:5432 or db.example.com";
    manifest::endpoint(text)
        .or_else(without_port)
        .ok_or_else(|| rule.to_owned())
}

pub(super) fn standby(text: &str) -> Result<Value, String> {
    let mut endpoint = endpoint(text)?;
    endpoint["backup"] = Value::Bool(true);
    Ok(endpoint)
}

pub(super) fn weight(text: &str) -> Result<Weight, String> {
    let rule = "must be HOST=N or HOST:PORT=N with a whole number, such as 10.0.0.1:5432=9";
    let (host, weight) = text.rsplit_once('=').ok_or(rule)?;
    Ok(Weight {
        text: host.to_owned(),
        endpoint: endpoint(host)?,
        weight: weight.parse().map_err(|_| rule)?,
    })
}

pub(super) fn without_port(mut endpoint: Value) -> Value {
    if let Some(fields) = endpoint.as_object_mut() {
        fields.shift_remove("port");
    }
    endpoint
}

/// Whether two endpoints are on one host, and have the same port if both have one.
pub(super) fn overlap(one: &Value, other: &Value) -> bool {
    let has_any_port = one["port"].is_null() || other["port"].is_null();
    ["ip", "hostname"].iter().all(|field| one[field] == other[field]) && (has_any_port || one["port"] == other["port"])
}

/// An endpoint as the flags take it.
pub(super) fn shown(endpoint: &Value) -> String {
    let host = ["ip", "hostname"].iter().find_map(|field| endpoint[field].as_str());
    let host = host.or(endpoint["srv"]["name"].as_str()).unwrap_or_default();
    match endpoint["port"].as_u64() {
        Some(port) if host.contains(':') => format!("[{host}]:{port}"),
        Some(port) => format!("{host}:{port}"),
        None => host.to_owned(),
    }
}

impl ExposeArgs {
    /// Applies `--add` and `--remove` to the stored endpoints.
    pub(super) fn add_and_remove(&mut self) -> Result<(), String> {
        let has_route_per_port = self.has_route_per_port();
        // A new server is usually like the others.
        let ports = BTreeSet::from_iter(self.endpoints.iter().map(|one| one["port"].as_u64()));
        let usual_port = ports.first().copied().flatten().filter(|_| ports.len() == 1);
        for removed in &self.removed {
            let (text, stored) = (shown(removed), self.endpoints.iter().chain(&self.standbys));
            if !stored.clone().any(|one| overlap(one, removed)) {
                let all = Vec::from_iter(stored.map(shown)).join(", ");
                return Err(format!(
                    "--remove {text}: the service has no such endpoint; it has [{all}]"
                ));
            }
            if has_route_per_port && !removed["port"].is_null() {
                return Err(format!(
                    "--remove {text}: omit the port, because each server has all ports of the service"
                ));
            }
            self.endpoints.retain(|one| !overlap(one, removed));
            self.standbys.retain(|one| !overlap(one, removed));
        }
        for mut added in self.added.clone() {
            if let Some(port) = usual_port.filter(|_| added["port"].is_null()) {
                added["port"] = json!(port);
            }
            self.standbys.retain(|one| !overlap(one, &added));
            if !self.endpoints.iter().any(|one| overlap(one, &added)) {
                self.endpoints.push(added);
            }
        }
        if self.endpoints.is_empty() && !self.removed.is_empty() {
            let delete = self.delete_command();
            return Err(format!(
                "--remove would leave no endpoint; give another with --add, or run `{delete}`"
            ));
        }
        Ok(())
    }

    /// Checks the flags, once the omitted ones have their stored values, and gives the endpoints their weights.
    pub(super) fn complete(&mut self) -> Result<(), ExposeError> {
        if let Some(problem) = self.problem() {
            return Err(ExposeError::Usage(problem));
        }
        for Weight { text, endpoint, weight } in &self.weights {
            if self.has_route_per_port() && !endpoint["port"].is_null() {
                return Err(ExposeError::Usage(format!(
                    "--weight {text}: omit the port, because a server has one weight for all"
                )));
            }
            let all = self.endpoints.iter_mut().chain(&mut self.standbys);
            let own = Vec::from_iter(all.filter(|given| {
                overlap(given, endpoint)
                    && (given["port"].is_u64()
                        || endpoint["port"]
                            .as_u64()
                            .is_none_or(|port| port == u64::from(self.ports[0])))
            }));
            if own.is_empty() {
                return Err(ExposeError::Usage(format!(
                    "--weight {text}: the service has no such endpoint; add it with --to"
                )));
            }
            own.into_iter().for_each(|given| given["weight"] = json!(weight));
        }
        Ok(())
    }

    fn problem(&self) -> Option<String> {
        let has_ports = BTreeSet::from_iter(
            self.endpoints
                .iter()
                .chain(&self.standbys)
                .map(|one| one["port"].is_u64()),
        );
        let problem = match self.ports.len() {
            0 => "--port is required for a new service",
            _ if self.endpoints.is_empty() => "--to is required for a new service",
            _ if self.close_on_down && (self.udp || matches!(self.check, Some(Check::Off | Check::Passive))) => {
                "--close-on-down needs TCP and an active health check; give another --check, or --reset close-on-down"
            }
            1 => return None,
            count if count > MAX_PORTS => {
                return Some(format!(
                    "--port takes at most {MAX_PORTS} ports; use a port range for more"
                ));
            }
            count if count > BTreeSet::from_iter(&self.ports).len() => "--port has a port twice",
            _ if !self.sni.is_empty() || self.single_writer => "--sni and --single-writer take one --port",
            _ if has_ports.len() > 1 => "with several ports, give a port for every endpoint or for none",
            _ => return None,
        };
        Some(problem.to_owned())
    }

    pub(super) fn has_route_per_port(&self) -> bool {
        self.ports.len() > 1 && self.endpoints.iter().any(|endpoint| endpoint["port"].is_null())
    }

    /// `spec.endpoints` of the Backend.
    pub(super) fn backend_endpoints(&self) -> Vec<Value> {
        let with_ports = |endpoint: &Value| match endpoint["port"].is_null() {
            false => vec![endpoint.clone()],
            true => Vec::from_iter(self.ports.iter().map(|port| {
                let mut endpoint = endpoint.clone();
                endpoint["port"] = json!(port);
                endpoint
            })),
        };
        self.endpoints
            .iter()
            .chain(&self.standbys)
            .flat_map(with_ports)
            .collect()
    }
}
