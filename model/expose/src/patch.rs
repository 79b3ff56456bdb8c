//! A partial update of a service: a JSON merge patch (RFC 7386) that may also have [`Directives`].
//!
//! A stored field that the patch omits stays, unless it only refines one that the patch changes, as `issuer` does `acme`. A field never
//! replaces its alternative, such as `certificate` for `acme`: the patch must remove that too, or is refused.

mod servers;

use guideway_resources::resource::ExposedServiceSpec;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::service::second_acl;
use crate::{Error, Naming, check, health, invalid, normalize, restrictions, settings};

/// The fields of `healthCheck.active` that belong to one type of probe.
pub(crate) const PROBE_FIELDS: [&str; 9] = ["type", "http", "tcp", "udp", "tls", "dns", "grpc", "role", "secretRef"];

/// The fields that only a request has in `spec`.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Directives {
    /// Endpoints to add, while the others stay. Only in a POST or a merge patch.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub add_endpoints: Vec<String>,
    /// Endpoints or servers to remove, while the others stay. Only in a merge patch.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remove_endpoints: Vec<String>,
    /// Fields that return to their defaults before the others apply. Only in a merge patch.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reset: Vec<Setting>,
}

/// A field that can return to its default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "each is the field of that name")]
pub enum Setting {
    Standby,
    Addresses,
    Allow,
    Check,
    CheckInterval,
    CheckSecret,
    CloseOnDown,
    Forwarding,
    PreserveClientAddress,
    Quic,
    Acme,
    Issuer,
    SingleWriter,
    Weights,
    Affinity,
    AffinityGroup,
    IdleTimeout,
    ProxyProtocol,
    Certificate,
    ClientPolicy,
    BackendPolicy,
}

/// A `spec` that a patch is changing.
struct Update<'a> {
    stored: &'a ExposedServiceSpec,
    /// The patch without its directives.
    given: Map<String, Value>,
    /// The names of the fields that `reset` lists.
    reset: Vec<String>,
    result: Map<String, Value>,
}

/// The JSON of `spec` after a patch of it. Decoding and [`expand`](crate::expand) judge the result. A new service has an empty `stored`.
///
/// # Errors
/// A directive is invalid, or the patch changes the transport protocol.
pub fn patch(name: &str, stored: &ExposedServiceSpec, patch: &Value, naming: Naming) -> Result<Value, Error> {
    let mut patch = patch.clone();
    normalize(&mut patch);
    let mut given = match patch {
        Value::Object(fields) => fields,
        Value::Null => Map::new(),
        other => return Ok(other),
    };
    let directives = Directives {
        add_endpoints: take(&mut given, "addEndpoints", "a list of strings")?,
        remove_endpoints: take(&mut given, "removeEndpoints", "a list of strings")?,
        reset: take(&mut given, "reset", "a list of fields that have a default")?,
    };
    let reset = directives.reset.iter().map(|setting| json!(setting));
    let mut update = Update {
        stored,
        given,
        reset: reset.filter_map(|name| name.as_str().map(str::to_owned)).collect(),
        result: json!(stored).as_object().cloned().unwrap_or_default(),
    };
    for field in &update.reset {
        update.result.shift_remove(field);
    }
    update.remove_superseded();
    merge(&mut update.result, &update.given);
    update.check_transport(name)?;
    update.check_one_acl(naming)?;
    update.remove_unusable_check_options();
    update.turn_off_implied_affinity();
    update.change_servers(&directives, naming)?;
    Ok(Value::Object(update.result))
}

fn take<T: DeserializeOwned + Default>(given: &mut Map<String, Value>, name: &str, expected: &str) -> Result<T, Error> {
    let value = given.shift_remove(name).unwrap_or_default();
    match Option::<T>::deserialize(value) {
        Ok(value) => Ok(value.unwrap_or_default()),
        Err(_) => Err(invalid(name, format!("must be {expected}"))),
    }
}

fn merge(target: &mut Map<String, Value>, patch: &Map<String, Value>) {
    for (name, change) in patch {
        match change {
            Value::Null => drop(target.shift_remove(name)),
            Value::Object(changes) => {
                let field = target.entry(name).or_insert(Value::Null);
                let mut inner = match field.take() {
                    Value::Object(inner) => inner,
                    _ => Map::new(),
                };
                merge(&mut inner, changes);
                *field = Value::Object(inner);
            }
            value => drop(target.insert(name.clone(), value.clone())),
        }
    }
}

impl Update<'_> {
    /// Whether the patch gives a field a value other than its default.
    fn sets(&self, path: &str) -> bool {
        settings::get(&self.given, path).is_some_and(|value| !value.is_null() && *value != false)
    }

    /// Whether the patch returns a field to its default.
    fn clears(&self, field: &str) -> bool {
        !self.sets(field) && (self.given.contains_key(field) || self.reset.iter().any(|name| name == field))
    }

    /// Removes the stored fields that only repeat a default, or refine a field that the patch clears.
    fn remove_superseded(&mut self) {
        let stored = self.stored;
        let protocol = stored.protocol.as_deref();
        let has_other_affinity =
            settings::get(&stored.backend_policy, "affinity.type").is_some_and(|kind| kind != "ClientIP");
        let rules: [(bool, &[&str]); 7] = [
            (self.sets("hostnames") && protocol == Some("TCP"), &["protocol"]),
            (self.clears("hostnames") && protocol == Some("TLS"), &["protocol"]),
            (self.clears("acme"), &["issuer"]),
            (self.clears("hostnames"), &["httpPorts"]),
            (self.clears("proxyProtocol"), &["backendPolicy.proxyProtocol"]),
            (self.clears("singleWriter"), &["backend.singleWriter"]),
            (
                self.clears("affinity") && !has_other_affinity,
                &["affinityGroup", "backendPolicy.affinity"],
            ),
        ];
        for (_, paths) in rules.into_iter().filter(|(applies, _)| *applies) {
            for path in paths {
                settings::remove(&mut self.result, path);
            }
        }
        self.remove_other_probe();
    }

    /// Another type of check takes the settings of the earlier probe with it. Thresholds, slow start and the like stay.
    fn remove_other_probe(&mut self) {
        let type_of = |check: &str| check.split(':').next().unwrap_or_default().to_ascii_lowercase();
        let wanted = self.given.get("check").and_then(Value::as_str).map(type_of);
        let is_reset = self.reset.iter().any(|name| name == "check");
        let is_named = self.given.contains_key("check");
        if !is_reset && (!is_named || wanted == self.stored.check.as_deref().map(type_of)) {
            return;
        }
        let paths = match wanted.as_deref() {
            Some("none") => vec!["active".to_owned(), "passive".to_owned()],
            Some("passive") => vec!["active".to_owned()],
            _ => Vec::from(PROBE_FIELDS.map(|field| format!("active.{field}"))),
        };
        for path in paths {
            settings::remove(&mut self.result, &format!("backend.healthCheck.{path}"));
            settings::remove(&mut self.result, &format!("backendPolicy.healthCheck.{path}"));
        }
    }

    /// `allow: [any]` is valid beside an `authorization`, but would not do what its author expects.
    fn check_one_acl(&self, naming: Naming) -> Result<(), Error> {
        let authorization = settings::get(&self.result, "clientPolicy.authorization");
        if self.sets("allow") && authorization.is_some_and(restrictions::is_restrictive) {
            return Err(second_acl("allow", naming));
        }
        Ok(())
    }

    fn is_udp(&self) -> bool {
        self.result.get("protocol").is_some_and(|protocol| protocol == "UDP")
    }

    fn check_transport(&self, name: &str) -> Result<(), Error> {
        let was_udp = self.stored.protocol.as_deref() == Some("UDP");
        let is_new = self.stored.ports.is_empty();
        if is_new || (was_udp == self.is_udp() && !(was_udp && self.sets("hostnames"))) {
            return Ok(());
        }
        let protocol = match (was_udp, self.stored.hostnames.is_empty()) {
            (true, _) => "UDP",
            (false, true) => "TCP",
            (false, false) => "TLS",
        };
        let name = name.to_owned();
        Err(Error::OtherProtocol { name, protocol })
    }

    /// The stored interval and Secret stay for as long as the check can have them.
    fn remove_unusable_check_options(&mut self) {
        if !self.sets("check") && !self.clears("check") {
            return;
        }
        let check = match self.result.get("check").and_then(Value::as_str) {
            Some(text) => check::parse(text).ok(),
            None => Some(health::default_check(self.is_udp(), None)),
        };
        let health = json!(check.and_then(|check| check.health_check(&[])));
        if !health["active"].is_object() && !self.sets("checkInterval") {
            self.result.shift_remove("checkInterval");
        }
        if !health::logs_in(&health) && !self.sets("checkSecret") {
            self.result.shift_remove("checkSecret");
        }
    }

    /// `reset` turns affinity off, also where the default is on.
    fn turn_off_implied_affinity(&mut self) {
        let ports = self.result.get("ports").and_then(Value::as_array).map_or(0, Vec::len);
        let is_reset = self.reset.iter().any(|name| name == "affinity");
        if is_reset && self.is_udp() && ports > 1 && !self.sets("affinityGroup") {
            self.result.entry("affinity").or_insert(Value::Bool(false));
        }
    }
}
