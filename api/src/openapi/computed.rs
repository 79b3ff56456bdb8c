//! OpenAPI schemas of the computed kinds, derived from their wire types.

use schemars::JsonSchema;
use serde_json::{Map, Value, json};

use crate::audit::AuditEntry;
use crate::catalog::{AccessReview, Computed, Resource};
use crate::resources::types::{
    self, access, change_set, custom_resource, endpoint_health, event, node, pin, pool, review, revision, rollout,
    session, session_group,
};

/// Prefix of component names.
const PREFIX: &str = "dev.guideway.v1alpha1.";

const OWN_GROUP: &str = "guideway.dev";

const PRESERVE_UNKNOWN: &str = "x-kubernetes-preserve-unknown-fields";

/// Name of the component that describes a resource's objects.
pub(super) fn component_name(resource: &Resource) -> String {
    match resource.group {
        OWN_GROUP => format!("{PREFIX}{}", resource.name),
        group => {
            let parts: Vec<&str> = group.split('.').rev().collect();
            format!("{}.{}.{}", parts.join("."), resource.version, resource.name)
        }
    }
}

/// The components of a resource.
pub(super) fn schemas(resource: &Resource, source: Computed) -> Map<String, Value> {
    let body = body(source);
    let description_of_metadata = "Standard object metadata.";
    let metadata = match resource.group {
        OWN_GROUP => json!({
            "description": description_of_metadata,
            "allOf": [{ "$ref": format!("#/components/schemas/{PREFIX}ObjectMeta") }],
        }),
        // These groups' documents have no stored kind, and so no `ObjectMeta` component.
        _ => json!({ "description": description_of_metadata, "type": "object" }),
    };
    let mut properties = Map::new();
    for (name, description) in [
        ("apiVersion", "Group and version of the object's schema."),
        ("kind", "Kind of the object."),
    ] {
        properties.insert(name.to_owned(), json!({ "description": description, "type": "string" }));
    }
    properties.insert("metadata".to_owned(), metadata);
    properties.extend(body["properties"].as_object().cloned().unwrap_or_default());
    let root = json!({
        "description": body["description"],
        "type": "object",
        "properties": properties,
        "x-kubernetes-group-version-kind": [{
            "group": resource.group,
            "version": resource.version,
            "kind": resource.name,
        }],
    });
    Map::from_iter([(component_name(resource), root)])
}

/// Schema of a kind without `apiVersion`, `kind` and `metadata`.
fn body(source: Computed) -> Value {
    match source {
        Computed::Event => derived::<event::EventBody>(),
        Computed::Node => derived::<node::NodeBody>(),
        Computed::AuditRecord => derived::<AuditEntry>(),
        Computed::Session => derived::<session::SessionBody>(),
        Computed::Pin => derived::<pin::PinBody>(),
        Computed::SessionGroup => derived::<session_group::GroupBody>(),
        Computed::Pool => derived::<pool::PoolBody>(),
        Computed::TrafficStats => derived::<types::traffic_stats::StatsBody>(),
        Computed::Certificate => derived::<types::certificate::CertificateBody>(),
        Computed::EffectivePolicy => derived::<types::effective_policy::EffectivePolicyBody>(),
        Computed::ClosedSession => derived::<types::closed_session::ClosedBody>(),
        Computed::EndpointHealth => derived::<endpoint_health::HealthBody>(),
        Computed::CustomResourceDefinition => derived::<custom_resource::DefinitionBody>(),
        Computed::RouteReview => create_only::<review::RouteReviewSpec, review::RouteReviewStatus>(
            "Reports which endpoint a client would reach, and why. Create-only; not stored.",
        ),
        Computed::PoolReview => create_only::<pool::PoolReviewSpec, pool::PoolReviewStatus>(
            "Reports how applying an object would change the tables of a namespace. Create-only; not stored.",
        ),
        Computed::PacketTrace => create_only::<types::packet_trace::TraceSpec, types::packet_trace::TraceStatus>(
            "Follows one client's traffic on every node, without its payload. Create-only; not stored.",
        ),
        Computed::Server => derived::<types::server::ServerBody>(),
        Computed::Problem => derived::<types::problem::ProblemBody>(),
        Computed::Revision => derived::<revision::RevisionBody>(),
        Computed::Rollback => create_only::<revision::RollbackSpec, revision::RollbackStatus>(
            "Restores the configuration of an earlier revision, atomically. Create-only; not stored.",
        ),
        Computed::Confirmation => create_only::<revision::ConfirmationSpec, revision::ConfirmationStatus>(
            "Confirms a change, so that the cluster neither rolls it back nor reports it. Create-only; not stored.",
        ),
        Computed::Switchover => create_only::<types::switchover::SwitchoverSpec, types::switchover::SwitchoverResult>(
            "Takes one step of a planned change of a Backend's writer. Create-only; not stored.",
        ),
        Computed::RolloutReview => create_only::<rollout::RolloutSpec, rollout::RolloutStatus>(
            "Reports whether every live node serves a change. Create-only; not stored.",
        ),
        Computed::ChangeSet => create_only::<change_set::ChangeSetSpec, change_set::ChangeSetStatus>(
            "Applies several objects atomically. Create-only; not stored.",
        ),
        Computed::Access(AccessReview::SelfSubjectAccess) => {
            create_only::<access::SelfAccessSpec, access::AccessStatus>(
                "Checks whether the caller may perform an action.",
            )
        }
        Computed::Access(AccessReview::SubjectAccess) => {
            create_only::<access::SubjectAccessSpec, access::AccessStatus>(
                "Checks whether a user or group may perform an action.",
            )
        }
        Computed::Access(AccessReview::LocalSubjectAccess) => {
            create_only::<access::SubjectAccessSpec, access::AccessStatus>(
                "Checks whether a user or group may perform an action in one namespace.",
            )
        }
        Computed::Access(AccessReview::SelfSubjectRules) => create_only::<access::RulesSpec, access::RulesStatus>(
            "Lists the actions that the caller may perform in a namespace.",
        ),
        Computed::Access(AccessReview::SelfSubject) => json!({
            "description": "Reports the caller's user name and groups.",
            "properties": { "status": derived::<access::SelfSubjectStatus>() },
        }),
    }
}

/// Schema of a kind whose request has a `spec` and whose response has a `status`.
fn create_only<Spec: JsonSchema, Status: JsonSchema>(description: &str) -> Value {
    let (spec, status) = (derived::<Spec>(), derived::<Status>());
    json!({ "description": description, "properties": { "spec": spec, "status": status } })
}

pub(super) fn derived<T: JsonSchema>() -> Value {
    structural(&types::schema::<T>())
}

/// Converts a generated JSON Schema to the published form: every field is optional and never `null`, integers are
/// `int64`, enums are lists of strings, and there are no bounds or defaults.
fn structural(generated: &Value) -> Value {
    // An `Option` is either `anyOf: [T, null]` or has `null` among its types and enum values.
    let schema = generated["anyOf"].get(0).unwrap_or(generated);
    let values = enum_values(schema);
    let kind = schema["type"].get(0).unwrap_or(&schema["type"]);
    let mut published = Map::new();
    if let Some(description) = generated["description"].as_str().or(schema["description"].as_str()) {
        let words: Vec<&str> = description.split_whitespace().collect();
        published.insert("description".to_owned(), words.join(" ").into());
    }
    if values.is_empty() {
        published.insert("type".to_owned(), kind.clone());
    } else {
        published.insert("type".to_owned(), "string".into());
        published.insert("enum".to_owned(), Value::Array(values));
    }
    if kind.as_str() == Some("integer") {
        published.insert("format".to_owned(), "int64".into());
    } else if schema["format"] == "date-time" {
        published.insert("format".to_owned(), "date-time".into());
    }
    if let Some(fields) = schema["properties"].as_object() {
        let fields = fields.iter().map(|(name, field)| (name.clone(), structural(field)));
        published.insert("properties".to_owned(), Value::Object(fields.collect()));
    }
    if let Some(items) = schema.get("items") {
        published.insert("items".to_owned(), structural(items));
    }
    if let Some(values) = schema.get("additionalProperties").filter(|values| values.is_object()) {
        published.insert("additionalProperties".to_owned(), structural(values));
    }
    if let Some(preserve) = schema.get(PRESERVE_UNKNOWN) {
        published.insert(PRESERVE_UNKNOWN.to_owned(), preserve.clone());
    }
    Value::Object(published)
}

/// The values of a string enum. Documented variants are generated as a `oneOf` of constants.
fn enum_values(schema: &Value) -> Vec<Value> {
    let listed = schema["enum"].as_array().into_iter().flatten();
    let own = listed.chain(schema.get("const")).filter(|value| value.is_string());
    let variants = schema["oneOf"].as_array().into_iter().flatten();
    own.cloned().chain(variants.flat_map(enum_values)).collect()
}
