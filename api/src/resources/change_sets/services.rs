//! Replaces the ExposedServices of a ChangeSet with the objects that they stand for.

use std::collections::BTreeMap;

use guideway_expose::{Error, Spec};
use guideway_resources::validation::{Cause, CauseReason};
use guideway_state::State;
use serde_json::Value;

use super::{Item, Origin};
use crate::catalog::Resource;
use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::query::Freshness;
use crate::http::status::Status;
use crate::request::target::Target;
use crate::resources::create_only::unknown_fields;
use crate::resources::exposed_services::{self, check_address_pool};
use crate::resources::types::change_set::ChangeSetSpec;
use crate::resources::types::field_names;
use crate::rest::decode;

/// For each path in the expanded `spec`, its path or name in the request, and whether that is a service.
#[derive(Default)]
pub(super) struct Expansion(BTreeMap<String, (String, bool)>);

impl Expansion {
    /// Gives the items the paths that the caller knows.
    pub(super) fn relabel(&self, items: &mut [Item]) {
        for item in items {
            if let Some((path, is_of_service)) = self.0.get(&item.path) {
                item.path.clone_from(path);
                item.origin = if *is_of_service {
                    Origin::Service
                } else {
                    Origin::Manifest
                };
            }
        }
    }

    /// Does the same for an error in the expanded `spec`.
    pub(super) fn locate(&self, mut cause: Cause) -> Cause {
        let end = cause.field.find(']').map_or(0, |index| index + 1);
        if let Some((path, _)) = self.0.get(&cause.field[..end]) {
            cause.field.replace_range(..end, path);
        }
        cause
    }

    fn push(&mut self, field: &str, list: &mut Vec<Value>, manifest: Value, source: (&str, bool)) {
        self.0
            .insert(format!("spec.{field}[{}]", list.len()), (source.0.to_owned(), source.1));
        list.push(manifest);
    }
}

/// Expands `spec` in place. A service among the objects is complete, so the stored objects that it no longer has are deleted.
/// `names` are what the caller calls the first objects.
pub(super) async fn expand(
    server: &Server,
    set: &Target,
    spec: &mut ChangeSetSpec,
    names: Vec<String>,
) -> Result<Expansion, Status> {
    let lists = [&spec.objects, &spec.deletions];
    let is_malformed = lists.iter().any(|list| !list.is_array() && !list.is_null());
    if is_malformed
        || !lists
            .iter()
            .filter_map(|list| list.as_array())
            .flatten()
            .any(is_service)
    {
        let paths = (0..).map(|number| format!("spec.objects[{number}]"));
        return Ok(Expansion(
            paths.zip(names.into_iter().map(|name| (name, false))).collect(),
        ));
    }
    let (state, set) = (server.state(Freshness::Linearizable).await?, set.clone());
    let [objects, deletions] = [spec.objects.take(), spec.deletions.take()].map(|list| match list {
        Value::Array(manifests) => manifests,
        _ => Vec::new(),
    });
    let expanded = blocking(move || expand_lists(&state, &set, objects, deletions, names));
    let (expansion, objects, deletions) = expanded.await??;
    (spec.objects, spec.deletions) = (objects.into(), deletions.into());
    Ok(expansion)
}

fn expand_lists(
    state: &State,
    set: &Target,
    objects: Vec<Value>,
    deletions: Vec<Value>,
    names: Vec<String>,
) -> Result<(Expansion, Vec<Value>, Vec<Value>), Status> {
    let (mut expansion, mut applied, mut deleted) = (Expansion::default(), Vec::new(), Vec::new());
    let fields = field_names::<Spec>();
    let mut names = names.into_iter();
    for (number, manifest) in objects.into_iter().enumerate() {
        let path = names.next().unwrap_or_else(|| format!("spec.objects[{number}]"));
        if !is_service(&manifest) {
            expansion.push("objects", &mut applied, manifest, (&path, false));
            continue;
        }
        let plan =
            plan(state, &target_of(set, &manifest), &manifest, &fields).map_err(|status| status.within(&path))?;
        for object in plan.objects {
            expansion.push("objects", &mut applied, object, (&path, true));
        }
        for object in plan.deletions {
            expansion.push("deletions", &mut deleted, object, (&path, true));
        }
    }
    for (number, manifest) in deletions.into_iter().enumerate() {
        let path = format!("spec.deletions[{number}]");
        if !is_service(&manifest) {
            expansion.push("deletions", &mut deleted, manifest, (&path, false));
            continue;
        }
        let target = target_of(set, &manifest);
        let stored =
            exposed_services::stored_objects(state, &target, target.name()).map_err(|status| status.within(&path))?;
        if stored.is_empty() {
            return Err(Status::not_found(&target.resource, target.name()).within(&path));
        }
        for object in stored.iter().map(exposed_services::encoded) {
            expansion.push("deletions", &mut deleted, object, (&path, true));
        }
    }
    Ok((expansion, applied, deleted))
}

fn plan(state: &State, target: &Target, manifest: &Value, fields: &[String]) -> Result<guideway_expose::Plan, Status> {
    let unknown = unknown_fields(manifest, fields);
    if !unknown.is_empty() {
        return Err(decode::unknown_fields(target, &unknown));
    }
    let (namespace, name) = (target.namespace.as_deref().unwrap_or_default(), target.name());
    let invalid = |cause| Status::invalid(&target.resource, name, vec![cause]);
    let mut stored = exposed_services::stored_objects(state, target, name)?;
    stored.extend(exposed_services::foreign_objects(state, namespace, name));
    let plan =
        guideway_expose::plan_whole(namespace, name, &manifest["spec"], &stored).map_err(|error| match error {
            Error::Invalid { field, rule } => invalid(Cause {
                field,
                reason: CauseReason::FieldValueInvalid,
                message: rule,
            }),
            other => Status::collision(other.to_string()),
        })?;
    check_address_pool(state, &target.key(guideway_resources::Kind::Gateway), &plan).map_err(invalid)?;
    Ok(plan)
}

fn is_service(manifest: &Value) -> bool {
    manifest["kind"] == "ExposedService" && manifest["apiVersion"] == "guideway.dev/v1alpha1"
}

fn target_of(set: &Target, manifest: &Value) -> Target {
    let resource = Resource::of_manifest("guideway.dev/v1alpha1", "ExposedService");
    Target {
        resource: resource.map_or(set.resource, |(resource, _)| resource),
        namespace: match decode::metadata_text(manifest, "namespace") {
            "" => set.namespace.clone(),
            namespace => Some(namespace.to_owned()),
        },
        name: Some(decode::metadata_text(manifest, "name").to_owned()),
        ..set.clone()
    }
}
