//! The plain HTTP ports of a site, on which the `Host` of a connection's first request selects it.

use serde_json::{Value, json};

use crate::patch::PROBE_FIELDS;
use crate::protocol::Protocol;
use crate::service::Service;
use crate::{Error, invalid};

impl Service<'_> {
    /// The port of a site that is not plain HTTP.
    pub(crate) fn tls_port(&self) -> Option<u16> {
        let mut ports = self.spec.ports.iter().copied();
        ports.find(|port| self.protocol == Protocol::Tls && !self.http_ports.contains(port))
    }

    pub(crate) fn check_http_ports(&self) -> Result<(), Error> {
        let spec = self.spec;
        let [hostnames, ports, http_ports] = ["hostnames", "ports", "httpPorts"].map(|field| self.naming.of(field));
        let listed = spec.http_ports.as_deref().unwrap_or_default();
        let terminates = spec.acme || spec.certificate.is_some();
        let has_both = self.tls_port().is_some() && !self.http_ports.is_empty();
        let needs_tls = [
            ("acme", spec.acme),
            ("certificate", spec.certificate.is_some()),
            ("quic", spec.quic),
        ];
        let (field, rule) = if self.hostnames.is_empty() && spec.http_ports.is_some() {
            ("httpPorts", format!("needs {hostnames}"))
        } else if self.hostnames.is_empty() {
            return Ok(());
        } else if let Some(port) = listed.iter().find(|port| !spec.ports.contains(port)) {
            (
                "httpPorts",
                format!("has {port}, which is not in {ports}; add it there too"),
            )
        } else if spec.ports.len() > self.http_ports.len() + 1 {
            let rule = format!("must be one port for TLS with {hostnames}, beside port 80 or those of {http_ports}");
            ("ports", rule)
        } else if self.tls_port().is_none()
            && let Some((field, _)) = needs_tls.into_iter().find(|(_, is_set)| *is_set)
        {
            let rule = format!(
                "needs a port for TLS, and port {} is plain HTTP; add 443, or set {http_ports} to []",
                spec.ports[0]
            );
            (field, rule)
        } else if has_both && !terminates && !self.has_route_per_port() {
            let rule = format!(
                "name the servers' port for TLS, which cannot take plain HTTP too; omit their port, or make a second service with the \
                 same {hostnames} for port {}",
                self.http_ports[0]
            );
            ("endpoints", rule)
        } else if has_both && !spec.backend_tls.is_empty() && self.has_route_per_port() {
            let rule = format!(
                "would also encrypt the connections to the servers' port {}; give the endpoints their port",
                self.http_ports[0]
            );
            ("backendTLS", rule)
        } else {
            return Ok(());
        };
        Err(invalid(field, rule))
    }

    /// Whether a health check would probe both the TLS port and an HTTP port of each server, although it speaks only one protocol.
    fn probes_both_ports(&self, health: &Value) -> bool {
        let active = &health["active"];
        let has_both = self.tls_port().is_some() && !self.http_ports.is_empty() && self.has_route_per_port();
        has_both && active.is_object() && active["overrides"]["port"].is_null()
    }

    /// Sends a check by plain HTTP to the servers' HTTP port, where it decides for their TLS port too.
    pub(crate) fn aim_http_check(&self, health: &mut Value) {
        if self.probes_both_ports(health) && health["active"]["type"] == "HTTP" && health["active"]["tls"].is_null() {
            health["active"]["overrides"]["port"] = json!(self.http_ports[0]);
        }
    }

    /// The check of the HTTP ports, if `health` is only for the TLS port. A server that orders its first certificate fails that one,
    /// and may listen on port 80 only for the seconds of the challenge. So the servers are tried even if none passes.
    pub(crate) fn check_of_http_ports(&self, health: &Value) -> Option<Value> {
        let mut own = self.probes_both_ports(health).then(|| health.clone())?;
        own["active"]
            .as_object_mut()?
            .retain(|name, _| !PROBE_FIELDS.contains(&name.as_str()));
        own["active"]["type"] = json!("TCP");
        if own["panicThreshold"].is_null() {
            own["panicThreshold"] = json!(1);
        }
        Some(own)
    }
}
