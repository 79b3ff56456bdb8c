//! The settings of a service with their defaults and spellings resolved, for its status.
//!
//! They are read from the stored parts, in time linear in the endpoints, because a list computes them for every service.

use guideway_resources::Object;
use guideway_resources::resource::{AffinityType, Backend, BackendEndpoint, BackendTrafficPolicy};

use crate::check;
use crate::endpoints::shown;

/// The settings in force that follow from the fields of a service.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Effective {
    /// The entries of `endpoints`, and then those of `standby`.
    pub endpoints: Vec<EffectiveEndpoint>,
    /// Whether each client address stays on one server.
    pub affinity: bool,
    /// The health check as the field `check` names it; `None` if that has no name for it, and for a redirect.
    pub check: Option<String>,
}

/// An entry of `endpoints` or `standby`.
#[derive(Debug, PartialEq, Eq)]
pub struct EffectiveEndpoint {
    /// The text that selects it in `weights` and `removeEndpoints`.
    pub address: String,
    /// The name of its server.
    pub server: Option<String>,
    /// Its relative share.
    pub weight: u32,
    /// Whether it is in `standby`.
    pub is_standby: bool,
}

/// The effective settings of the service that has these parts.
pub fn effective(parts: &[&Object]) -> Effective {
    let Some(backend) = backend(parts) else {
        return Effective::default();
    };
    let policy = backend_policy(parts, &backend.metadata.name);
    let affinity = policy.and_then(|policy| policy.spec.affinity.as_ref());
    let check_of_policy = policy.and_then(|policy| policy.spec.health_check.as_ref());
    Effective {
        endpoints: endpoints(backend, has_route_per_port(parts)),
        affinity: affinity.is_some_and(|affinity| affinity.affinity_type == AffinityType::ClientIP),
        check: check::shown(check_of_policy.or(backend.spec.health_check.as_ref())),
    }
}

fn backend<'a>(parts: &[&'a Object]) -> Option<&'a Backend> {
    parts.iter().find_map(|part| match part {
        Object::Backend(backend) => Some(&**backend),
        _ => None,
    })
}

/// The policy with the service's name. The plain HTTP ports of a site may have another.
fn backend_policy<'a>(parts: &[&'a Object], name: &str) -> Option<&'a BackendTrafficPolicy> {
    parts.iter().find_map(|part| match part {
        Object::BackendTrafficPolicy(policy) if policy.metadata.name == name => Some(&**policy),
        _ => None,
    })
}

/// Whether each port leads to the same port of the servers.
fn has_route_per_port(parts: &[&Object]) -> bool {
    let mut routes = parts.iter().filter_map(|part| part.as_route());
    routes.any(|route| {
        route
            .spec
            .backend_refs()
            .iter()
            .any(|reference| reference.port.is_some())
    })
}

fn endpoints(backend: &Backend, has_route_per_port: bool) -> Vec<EffectiveEndpoint> {
    let mut entries = Vec::new();
    for endpoint in &backend.spec.endpoints {
        if endpoint.srv.is_some() {
            continue;
        }
        let selector = BackendEndpoint {
            port: if has_route_per_port { 0 } else { endpoint.port },
            ..endpoint.clone()
        };
        entries.push(EffectiveEndpoint {
            address: shown(&selector),
            server: selector.server,
            weight: selector.weight,
            is_standby: selector.backup,
        });
    }
    // The Backend has the ports of one entry next to each other.
    entries.dedup();
    entries
}

#[cfg(test)]
mod tests {
    use guideway_resources::resource::ExposedService;
    use serde_json::{Value, json};

    use super::*;
    use crate::{Naming, expand};

    fn effective_of(spec: Value) -> Effective {
        let manifest = json!({"metadata": {"namespace": "shop", "name": "db"}, "spec": spec});
        let service: ExposedService = serde_json::from_value(manifest).expect("a service");
        let expansion = expand(&service, Naming::Fields).expect("its parts");
        effective(&Vec::from_iter(&expansion.parts))
    }

    fn entry(address: &str, server: Option<&str>, weight: u32, is_standby: bool) -> EffectiveEndpoint {
        EffectiveEndpoint {
            address: address.to_owned(),
            server: server.map(str::to_owned),
            weight,
            is_standby,
        }
    }

    #[test]
    fn endpoints_have_their_ports_and_weights_however_those_are_written() {
        let found = effective_of(json!({
            "ports": [80], "endpoints": ["a=10.0.0.1", "[fe::1]:81"], "standby": ["db.lan"], "weights": {"a": 3},
            "backend": {"endpoints": [{"srv": {"name": "_db._tcp.example.com"}}]},
        }));
        let expected = [
            entry("10.0.0.1:80", Some("a"), 3, false),
            entry("[fe::1]:81", None, 1, false),
            entry("db.lan:80", None, 1, true),
        ];
        assert_eq!(found.endpoints, expected);
    }

    #[test]
    fn server_with_all_ports_of_the_service_is_one_entry_without_a_port() {
        let found = effective_of(json!({"ports": [80, 81], "endpoints": ["10.0.0.1", "b=fe::1"]}));
        let expected = [entry("10.0.0.1", None, 1, false), entry("fe::1", Some("b"), 1, false)];
        assert_eq!(found.endpoints, expected);
    }

    #[test]
    fn affinity_and_check_include_their_defaults() {
        let refined = json!({"healthCheck": {"active": {"type": "Redis"}}});
        for (mut spec, affinity, check) in [
            (json!({"ports": [500, 4500]}), false, "tcp"),
            (json!({"ports": [500, 4500], "protocol": "UDP"}), true, "passive"),
            (json!({"ports": [500], "protocol": "UDP"}), false, "passive"),
            (json!({"ports": [500], "backendPolicy": refined}), false, "redis"),
        ] {
            spec["endpoints"] = json!(["10.0.0.1"]);
            let found = effective_of(spec.clone());
            assert_eq!(
                (found.affinity, found.check.as_deref()),
                (affinity, Some(check)),
                "{spec}"
            );
        }
    }

    #[test]
    fn redirect_has_no_settings() {
        let found = effective_of(json!({"ports": [80], "redirectToHTTPS": true}));
        assert_eq!(found, Effective::default());
    }
}
