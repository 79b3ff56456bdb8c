//! The ExposedServices of a ChangeSet. A file may have thousands, of which few have changed.

use guideway_resources::Object;
use serde_json::{Value, json};

use super::Item;
use crate::http::metrics;
use crate::http::status::Status;
use crate::rest::commit::MAX_OBJECTS;
use crate::rest::services::{self, as_service};

/// Refuses a set that has too long a list in a service, or would have too many objects, before any service is expanded.
pub(super) fn check_size(items: &[Item]) -> Result<(), Status> {
    for item in items.iter().filter(|item| item.is_service()) {
        let checked = item.manifest.as_ref().map_or(Ok(()), services::check_sizes);
        checked.map_err(|status| status.within(&item.path))?;
    }
    let count_of = |item: &Item| match &item.manifest {
        Some(manifest) if item.is_service() => guideway_expose::fewest_parts(&manifest["spec"]),
        Some(_) => 1,
        None => 0,
    };
    let count = items.iter().map(count_of).sum();
    if count > MAX_OBJECTS {
        metrics::refused(metrics::Bound::ChangeSet);
        return Err(services::too_many_parts(count));
    }
    Ok(())
}

/// Whether a manifest says exactly what is stored. If not, applying it may still change nothing.
pub(super) fn is_stored(manifest: &Value, stored: &Object) -> bool {
    let (Some(service), Some(fields), Some(metadata)) = (
        as_service(stored),
        manifest.as_object(),
        manifest["metadata"].as_object(),
    ) else {
        return false;
    };
    let is_plain = fields
        .keys()
        .all(|name| ["apiVersion", "kind", "metadata", "spec"].contains(&name.as_str()))
        && metadata
            .keys()
            .all(|name| ["name", "namespace", "labels", "annotations"].contains(&name.as_str()));
    let written = |field: &str| metadata.get(field).cloned().unwrap_or_else(|| json!({}));
    let mut annotations = service.metadata.annotations.clone();
    annotations.retain(|name, _| !services::is_own_annotation(name) || written("annotations").get(name).is_some());
    is_plain
        && manifest["spec"] == json!(service.spec)
        && written("labels") == json!(service.metadata.labels)
        && written("annotations") == json!(annotations)
}
