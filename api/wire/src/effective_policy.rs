//! Wire types of `EffectivePolicy`.

use guideway_resources::resource::{AddressRange, ForwardingMode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The settings in force for one object. Its name is the object's kind in lower case, a dot and its name, such as `tcproute.db`. The kind is
/// Gateway, ListenerSet, a route, ExposedService or Namespace.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EffectivePolicyBody {
    /// The settings and their sources.
    pub status: EffectivePolicyStatus,
}

/// The settings and their sources.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EffectivePolicyStatus {
    /// Always true: each setting comes from the most specific policy that has it.
    pub policies_add_up: bool,
    /// The fields that an object sets. The others have their defaults.
    pub settings: Vec<SettingInForce>,
    /// Only for a Namespace that has ExposurePolicies: what they allow together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allowed: Option<AllowedExposure>,
}

/// The limits of a namespace's services. A list that is absent allows everything, and an empty one nothing.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AllowedExposure {
    /// Ports, and ranges such as `8000-8999`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ports: Option<Vec<String>>,
    /// Addresses, ranges and CIDRs that a service may name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub addresses: Option<Vec<AddressRange>>,
    /// The IPAddressPools that a service may name.
    pub address_pools: Vec<String>,
    /// Whether a service must name an address or a pool.
    pub needs_address: bool,
    /// Hostnames and wildcards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostnames: Option<Vec<String>>,
    /// Addresses, ranges and CIDRs of endpoints.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint_addresses: Option<Vec<AddressRange>>,
    /// Forwarding modes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarding_modes: Option<Vec<ForwardingMode>>,
}

/// One field of a policy or Backend that is in force.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SettingInForce {
    /// The path below `spec`, such as `timeout.tcp.idleTimeout`.
    pub field: String,
    /// The value on one line, cut after 200 characters; absent if the caller may not read the source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The object that sets it, such as `ClientTrafficPolicy shop/acl`.
    pub source: String,
    /// The listeners, or the routes and their backends, on which it is in force.
    pub applies_to: Vec<String>,
}

const MAX_VALUE_CHARS: usize = 200;

/// A value as one line of flow-style YAML.
pub fn summary(value: &Value) -> String {
    let text = flow(value);
    match text.char_indices().nth(MAX_VALUE_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

fn flow(value: &Value) -> String {
    match value {
        Value::String(text) => text.escape_debug().to_string(),
        // An ACL may have 100 000 entries, and each takes at least a character.
        Value::Array(items) => format!(
            "[{}]",
            Vec::from_iter(items.iter().take(MAX_VALUE_CHARS).map(flow)).join(", ")
        ),
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, value)| format!("{name}: {}", flow(value)));
            format!("{{{}}}", Vec::from_iter(fields).join(", "))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn punctuation_in_a_value_stays() {
        let value = serde_json::json!({"cidrs": ["10.0.0.0/8", "::1"], "send": "a,\n", "port": 1});
        assert_eq!(
            super::summary(&value),
            r"{cidrs: [10.0.0.0/8, ::1], send: a,\n, port: 1}"
        );
    }
}
