//! The health check of a service: `check`, refined by `backend.healthCheck` and then by `backendPolicy.healthCheck`.
//!
//! A policy's health check replaces the Backend's as a whole, so it repeats what the Backend has.

use guideway_resources::resource::ActiveHealthCheckType;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::check::Check;
use crate::service::Service;
use crate::{Error, Forwarding, invalid, settings};

/// `healthCheck` of the parts; null for none.
pub(crate) struct HealthChecks {
    pub(crate) of_backend: Value,
    pub(crate) of_policy: Value,
    /// That of the plain HTTP ports, if they have their own.
    pub(crate) of_http_ports: Option<Value>,
}

/// A field that refines `check`: its path and its value.
type Refinement<'a> = (&'static str, &'a Value);

/// UDP has no probe that every server answers.
pub(crate) fn default_check(is_udp: bool, forwarding: Option<Forwarding>) -> Check {
    match forwarding {
        // The node sees neither replies nor ICMP errors.
        Some(Forwarding::DirectReturn) if is_udp => Check::Off,
        _ if is_udp => Check::Passive,
        _ => Check::Plain(ActiveHealthCheckType::TCP),
    }
}

impl Service<'_> {
    pub(crate) fn health_checks(&self) -> Result<HealthChecks, Error> {
        let mut refinements: Vec<Refinement<'_>> = Vec::new();
        if let Some(health) = self.spec.backend.get("healthCheck") {
            refinements.push(("backend.healthCheck", health));
        }
        let of_backend = self.refined_check(&refinements)?;
        let mut of_policy = Value::Null;
        if let Some(health) = self.spec.backend_policy.get("healthCheck") {
            refinements.push(("backendPolicy.healthCheck", health));
            of_policy = self.refined_check(&refinements)?;
        }
        let in_force = if of_policy.is_null() { &of_backend } else { &of_policy };
        self.check_options(in_force)?;
        Ok(HealthChecks {
            of_http_ports: self.check_of_http_ports(in_force),
            of_backend,
            of_policy,
        })
    }

    fn refined_check(&self, refinements: &[Refinement<'_>]) -> Result<Value, Error> {
        let is_set = |pointer: &str| refinements.iter().any(|(_, health)| health.pointer(pointer).is_some());
        let hostnames = match is_set("/active/tls/hostname") {
            true => &[][..],
            false => &self.hostnames,
        };
        let probe = match &self.check {
            Some(check) => check.health_check(hostnames),
            None if is_set("/active/type") => None,
            None => default_check(self.is_udp(), self.spec.forwarding).health_check(hostnames),
        };
        let mut health = json!(probe);
        if let Some(interval) = &self.check_interval
            && (health["active"].is_object() || is_set("/active"))
        {
            health["active"]["interval"] = json!(interval);
        }
        if self.spec.close_on_down {
            health["sessionsOnDown"] = json!("Close");
        }
        for (path, refinement) in refinements {
            self.check_is_wanted(path, refinement)?;
            settings::add(&mut health, refinement, path)?;
        }
        if let Some(name) = &self.spec.check_secret
            && logs_in(&health)
        {
            settings::add(&mut health["active"]["secretRef"]["name"], &json!(name), "checkSecret")?;
        }
        self.aim_http_check(&mut health);
        Ok(health)
    }

    /// Refuses a kind of check that `check` turns off.
    fn check_is_wanted(&self, path: &str, refinement: &Value) -> Result<(), Error> {
        let unwanted: &[&str] = match self.check {
            Some(Check::Off) => &["active", "passive"],
            Some(Check::Passive) => &["active"],
            _ => &[],
        };
        let Some(kind) = unwanted.iter().find(|kind| refinement.get(kind).is_some()) else {
            return Ok(());
        };
        let check = self.naming.of("check");
        let value = self.spec.check.as_deref().unwrap_or_default();
        let rule = format!("contradicts {check} {value}; change or remove one of them");
        Err(invalid(&format!("{path}.{kind}"), rule))
    }

    /// Refuses an option that the check in force cannot have.
    fn check_options(&self, health: &Value) -> Result<(), Error> {
        let has_probe = health["active"].is_object();
        let check = self.naming.of("check");
        if self.spec.close_on_down && (self.is_udp() || !has_probe) {
            let rule = format!("needs TCP and an active health check; give another {check}, or reset it");
            return Err(invalid("closeOnDown", rule));
        }
        if self.check_interval.is_some() && !has_probe {
            let rule = format!("needs an active health check; give another {check}");
            return Err(invalid("checkInterval", rule));
        }
        if self.spec.check_secret.is_some() && !logs_in(health) {
            let rule = format!("needs {check} postgresql, mysql, galera or redis");
            return Err(invalid("checkSecret", rule));
        }
        Ok(())
    }
}

/// Whether the JSON of a `healthCheck` has a probe that can log in.
pub(crate) fn logs_in(health: &Value) -> bool {
    ActiveHealthCheckType::deserialize(&health["active"]["type"]).is_ok_and(|probe| probe.engine().is_some())
}
