//! Wire types of `EffectivePolicy`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The settings in force for one object. Its name is the object's kind in lower case, a dot and its name, such as `tcproute.db`. The kind is
/// Gateway, ListenerSet, a route or ExposedService.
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
