//! The fields `clientPolicy` and `backendPolicy`: the settings of a policy that no other field of a service has.

use guideway_resources::resource::{Authorization, BackendAffinity, ClientIpAffinity};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::{Error, Naming, invalid};

/// One of the two fields.
pub(crate) struct Field {
    name: &'static str,
    /// The settings that other fields of the service write, as a path in the policy's `spec` and that field.
    taken: &'static [(&'static str, &'static str)],
}

pub(crate) const CLIENT: Field = Field {
    name: "clientPolicy",
    taken: &[("redirectToHTTPS", "redirectToHTTPS")],
};

pub(crate) const BACKEND: Field = Field {
    name: "backendPolicy",
    taken: &[
        ("proxyProtocol.version", "proxyProtocol"),
        ("forwarding.mode", "forwarding"),
        ("forwarding.preserveClientAddress", "preserveClientAddress"),
        ("affinity.clientIP.group", "affinityGroup"),
        ("timeout.tcp.idleTimeout", "idleTimeout"),
        ("udp.idleTimeout", "idleTimeout"),
    ],
};

impl Field {
    /// The field of a request. The policy's own validation judges the values.
    pub(crate) fn read(&self, spec: &Value, naming: Naming) -> Result<Value, Error> {
        let settings = &spec[self.name];
        if !settings.is_object() && !settings.is_null() {
            return Err(invalid(self.name, "must be an object with the settings of the policy"));
        }
        if settings.get("targetRefs").is_some() {
            return Err(invalid(
                self.name,
                "must not have targetRefs, which are the service's own objects",
            ));
        }
        match self
            .taken
            .iter()
            .find(|(path, _)| settings.pointer(&pointer(path)).is_some())
        {
            Some((path, field)) => Err(invalid(
                self.name,
                format!("must not have {path}; use {}", naming.of(field)),
            )),
            None => Ok(settings.clone()),
        }
    }

    /// The part of a stored policy's `spec` that belongs in this field. `also_taken` has further paths that other fields describe.
    pub(crate) fn of(&self, spec: &Value, also_taken: &[&str]) -> Map<String, Value> {
        let mut rest = spec.as_object().cloned().unwrap_or_default();
        let taken = self.taken.iter().map(|(path, _)| *path);
        for path in taken.chain(also_taken.iter().copied()).chain(["targetRefs"]) {
            remove(&mut rest, path);
        }
        rest
    }
}

pub(crate) fn acl(policy_spec: &Value) -> Option<Authorization> {
    Authorization::deserialize(&policy_spec["authorization"]).ok()
}

/// The part of a ClientTrafficPolicy's `spec` that belongs in `clientPolicy`.
pub fn client_settings(spec: &Value) -> Map<String, Value> {
    let is_allow_list = acl(spec).is_some_and(|acl| acl.allowed().is_some());
    CLIENT.of(spec, if is_allow_list { &["authorization"] } else { &[] })
}

/// The part of a BackendTrafficPolicy's `spec` that belongs in `backendPolicy`.
pub fn backend_settings(spec: &Value) -> Map<String, Value> {
    let mut implied = Vec::new();
    if spec["affinity"]["type"] == "ClientIP" {
        // The field `affinity` stands for the type, with the defaults that the API stores beside it.
        let usual = json!({ "affinity": BackendAffinity { client_ip: Some(ClientIpAffinity::default()), ..BackendAffinity::default() } });
        implied = vec![
            "affinity.replication",
            "affinity.clientIP.ipv4PrefixLength",
            "affinity.clientIP.ipv6PrefixLength",
        ];
        implied.retain(|path| spec.pointer(&pointer(path)) == usual.pointer(&pointer(path)));
        implied.push("affinity.type");
    }
    BACKEND.of(spec, &implied)
}

/// The schema of a policy's `spec` without its targets.
pub(crate) fn settings_schema<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    let mut schema = T::json_schema(generator);
    schema.remove("required");
    schema.remove("description");
    if let Some(Value::Object(properties)) = schema.get_mut("properties") {
        properties.shift_remove("targetRefs");
    }
    schema
}

/// Applies a JSON merge patch (RFC 7386). A patch that is null changes nothing.
pub(crate) fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(changes) = patch else {
        if !patch.is_null() {
            target.clone_from(patch);
        }
        return;
    };
    let mut fields = match target.take() {
        Value::Object(fields) => fields,
        _ => Map::new(),
    };
    for (name, change) in changes {
        match change {
            Value::Null => drop(fields.shift_remove(name)),
            _ => merge(fields.entry(name).or_insert(Value::Null), change),
        }
    }
    *target = Value::Object(fields);
}

fn pointer(path: &str) -> String {
    format!("/{}", path.replace('.', "/"))
}

/// Removes a setting, and the objects that this leaves empty.
fn remove(fields: &mut Map<String, Value>, path: &str) {
    let Some((first, rest)) = path.split_once('.') else {
        fields.shift_remove(path);
        return;
    };
    if let Some(Value::Object(inner)) = fields
        .get_mut(first)
        .filter(|inner| inner.pointer(&pointer(rest)).is_some())
    {
        remove(inner, rest);
        if inner.is_empty() {
            fields.shift_remove(first);
        }
    }
}
