//! The fields of an ExposedService that are in requests and responses, but are not stored.

use guideway_expose::Directives;
use guideway_wire::exposed_service::ServiceStatus;
use serde_json::{Map, Value};

use super::computed::derived;

/// Adds the status and the directives to the components of the kind, whose own has this name.
pub(super) fn add_transient_fields(name: &str, schemas: &mut Map<String, Value>) {
    if let Some(service) = schemas.get_mut(name) {
        service["properties"]["status"] = derived::<ServiceStatus>();
        // A merge patch may have only metadata.
        if let Value::Object(keywords) = service {
            keywords.shift_remove("required");
        }
    }
    if let Some(spec) = schemas.get_mut(&format!("{name}Spec"))
        && let Value::Object(directives) = derived::<Directives>()["properties"].take()
        && let Value::Object(fields) = &mut spec["properties"]
    {
        fields.extend(directives);
    }
}
