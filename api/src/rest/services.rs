//! How the verbs on stored objects treat an ExposedService.
//!
//! It is stored like any other kind. It differs in that its parts are written with it (`commit::plan`), a merge patch may have
//! directives and creates a service that does not exist, a restriction must be removed explicitly, and the permissions on its parts
//! grant a request too.

use std::sync::Arc;

use guideway_expose::{Error, LISTENER_NAMES, Naming, QUALIFIED_PARTS, Restriction};
use guideway_resources::parts::{LABEL, NO_LOOPBACK};
use guideway_resources::resource::{ExposedService, ExposedServiceSpec};
use guideway_resources::validation::{Cause, CauseReason};
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::State;
use serde_json::{Value, json};

use crate::auth::authorization;
use crate::catalog::{Resource, Verb};
use crate::context::Server;
use crate::http::query::{Freshness, WriteParameters};
use crate::http::status::Status;
use crate::request::target::Target;
use crate::rest::commit::MAX_OBJECTS;
use crate::rest::decode;

/// The field manager of `kubectl apply`, and the annotation in which it sends its file.
const KUBECTL_APPLY: &str = "kubectl-client-side-apply";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The state for a request of any kind. Fails if the request names a service that the caller may not read.
pub(crate) async fn state(server: &Server, target: &Target, freshness: Freshness) -> Result<Arc<State>, Status> {
    let state = server.state(freshness).await?;
    if target.resource.is_service()
        && target.name.is_some()
        && let Some(service) = state.get(&target.key(Kind::ExposedService))
    {
        check_readable(&state, target, service)?;
    }
    Ok(state)
}

/// The service in an object of that kind.
pub(crate) fn as_service(object: &Object) -> Option<&Arc<ExposedService>> {
    match object {
        Object::ExposedService(service) => Some(service),
        _ => None,
    }
}

/// Fails with 403 if an object is a service, and the caller may neither read it by a rule on services nor get all its parts.
pub(crate) fn check_readable(state: &State, request: &Target, object: &Object) -> Result<(), Status> {
    let Some(service) = as_service(object) else {
        return Ok(());
    };
    // The response to each of these has the service.
    let revealing = [Verb::Get, Verb::List, Verb::Watch, Verb::Patch, Verb::Update];
    let request = request.of(&object.key());
    if authorization::is_granted_on_service(state, &request, &revealing) {
        return Ok(());
    }
    for kind in guideway_expose::part_kinds(&service.spec) {
        let part = ObjectKey { kind, ..object.key() };
        authorization::check_part(state, (&request, Verb::Get), (&part, Verb::Get))?;
    }
    Ok(())
}

/// Prepares the JSON of a service for decoding. Its status is computed, so one that a client sends back is dropped.
pub(crate) fn check_body(target: &Target, body: &mut Value) -> Result<(), Status> {
    if !target.resource.is_service() {
        return Ok(());
    }
    check_sizes(body)?;
    if let Value::Object(fields) = body {
        fields.shift_remove("status");
        if let Some(spec) = fields.get_mut("spec") {
            guideway_expose::normalize(spec);
        }
    }
    let name = body["metadata"]["name"].as_str().unwrap_or_default();
    guideway_expose::check_restrictions(&body["spec"]).map_err(|error| refusal(name, error))
}

/// Refuses the manifest of a service with a list that is too long.
pub(crate) fn check_sizes(manifest: &Value) -> Result<(), Status> {
    guideway_expose::check_sizes(&manifest["spec"])
        .map_err(|error| refusal(decode::metadata_text(manifest, "name"), error))
}

/// Refuses the whole manifest of a stored service if it omits a restriction, unless the request removes that by its JSON pointer.
pub(crate) fn check_restrictions_stay(
    stored: &Object,
    manifest: &Value,
    removes: impl Fn(&str) -> bool,
) -> Result<(), Status> {
    let Some(stored) = as_service(stored) else {
        return Ok(());
    };
    let mut omitted = guideway_expose::omitted_restrictions(&stored.spec, &manifest["spec"]);
    omitted.retain(|restriction| !removes(&format!("/spec{}", restriction.pointer)));
    refuse_omissions(&stored.metadata.name, &omitted, "the stored service")
}

/// Fails unless `omitted` is empty. `holder` names the service that has these restrictions.
pub(crate) fn refuse_omissions(name: &str, omitted: &[Restriction], holder: &str) -> Result<(), Status> {
    if omitted.is_empty() {
        return Ok(());
    }
    let causes = omitted
        .iter()
        .flat_map(|restriction| restriction.omitted(holder).into_causes());
    Err(Status::invalid(
        &Resource::stored(Kind::ExposedService),
        name,
        causes.collect(),
    ))
}

/// Lets the listeners and the parts of a changed service keep their names.
pub(crate) fn keep_names(changed: &mut Object, stored: &Object) {
    if let (Object::ExposedService(changed), Object::ExposedService(stored)) = (changed, stored) {
        let changed = Arc::make_mut(changed);
        guideway_expose::keep_listener_names(changed, stored);
        guideway_expose::keep_qualified_parts(&mut changed.metadata, &stored.metadata);
    }
}

/// Takes the `spec` out of kubectl's copy of its file if the service has another. kubectl sends nothing while its file equals that
/// copy, so its next apply would keep what another client has added.
pub(crate) fn outdate_last_applied(service: &mut Arc<ExposedService>) {
    let copy = service.metadata.annotations.get(LAST_APPLIED);
    let Some(Value::Object(mut file)) = copy.and_then(|text| serde_json::from_str(text).ok()) else {
        return;
    };
    let Some(mut spec) = file.shift_remove("spec") else {
        return;
    };
    guideway_expose::normalize(&mut spec);
    if !serde_json::from_value::<ExposedServiceSpec>(spec).is_ok_and(|spec| spec == service.spec) {
        let annotations = &mut Arc::make_mut(service).metadata.annotations;
        annotations.insert(LAST_APPLIED.to_owned(), Value::Object(file).to_string());
    }
}

/// Carries out the directives in the body of a new service.
pub(crate) fn prepare_new(target: &Target, parameters: &WriteParameters, body: &mut Value) -> Result<(), Status> {
    if !target.resource.is_service() {
        return Ok(());
    }
    check_sizes(body)?;
    if let Some(spec) = applied_by_kubectl(parameters, body) {
        body["spec"] = spec;
        return Ok(());
    }
    let name = body["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    // In a patch, null would stand for the default.
    guideway_expose::check_restrictions(&body["spec"]).map_err(|error| refusal(&name, error))?;
    let nothing = ExposedServiceSpec::default();
    body["spec"] = patched_spec(&name, &nothing, &body["spec"], parameters.service.naming)?;
    Ok(())
}

/// The body of the service that a merge patch creates.
pub(crate) fn created_by_patch(target: &Target, parameters: &WriteParameters, patch: &Value) -> Result<Value, Status> {
    let mut nothing = ExposedService::default();
    target.name().clone_into(&mut nothing.metadata.name);
    let mut body = merge(&nothing, json!({}), patch, parameters)?;
    decode::fill_from_path(target, &mut body)?;
    if decode::preconditions(&body)? != decode::Preconditions::default() {
        return Err(Status::not_found(&target.resource, target.name()));
    }
    Ok(body)
}

/// Applies a merge patch to the JSON of a stored service.
pub(crate) fn merge(
    stored: &ExposedService,
    mut document: Value,
    patch: &Value,
    parameters: &WriteParameters,
) -> Result<Value, Status> {
    let name = &stored.metadata.name;
    guideway_expose::check_sizes(&patch["spec"]).map_err(|error| refusal(name, error))?;
    json_patch::merge(&mut document, patch);
    document["spec"] = match applied_by_kubectl(parameters, &document) {
        Some(spec) => {
            let omitted = guideway_expose::omitted_restrictions(&stored.spec, &spec);
            refuse_omissions(name, &omitted, "the stored service")?;
            spec
        }
        None => patched_spec(name, &stored.spec, &patch["spec"], parameters.service.naming)?,
    };
    Ok(document)
}

fn patched_spec(name: &str, stored: &ExposedServiceSpec, patch: &Value, naming: Naming) -> Result<Value, Status> {
    guideway_expose::patch(name, stored, patch, naming).map_err(|error| refusal(name, error))
}

/// The `spec` in the file of `kubectl apply`. A service in a file is complete, but kubectl's patch removes only what kubectl has set.
fn applied_by_kubectl(parameters: &WriteParameters, document: &Value) -> Option<Value> {
    if parameters.writer != KUBECTL_APPLY {
        return None;
    }
    let file = document["metadata"]["annotations"][LAST_APPLIED].as_str()?;
    let mut file: Value = serde_json::from_str(file).ok()?;
    file.get_mut("spec").map(Value::take)
}

/// Fails if plain objects have the label of a service that does not exist, so that a patch does not replace their settings.
pub(crate) fn check_absent(state: &State, key: &ObjectKey) -> Result<(), Status> {
    if state.parts_of(key).is_empty() {
        return Ok(());
    }
    Err(Status::collision(format!(
        "the objects with the label {LABEL}={} are plain objects, and no service; change them one by one, or replace them with a \
         whole ExposedService through `guideway apply`",
        key.name
    )))
}

/// The response for an invalid service.
pub(crate) fn refusal(name: &str, error: Error) -> Status {
    match error {
        Error::OtherProtocol { .. } => Status::collision(error.to_string()),
        _ => Status::invalid(&Resource::stored(Kind::ExposedService), name, error.into_causes()),
    }
}

/// The response for a change with this many objects or more, counting the parts of its services.
pub(crate) fn too_many_parts(count: usize) -> Status {
    let cause = Cause {
        field: "spec.objects".to_owned(),
        reason: CauseReason::FieldValueTooMany,
        message: format!(
            "has at least {count} objects with the parts of its services, and the limit is {MAX_OBJECTS}; split them into several \
             change sets"
        ),
    };
    Status::invalid(&Resource::CHANGE_SET, "", vec![cause])
}

/// Whether the API, or kubectl, writes this annotation of a service.
pub(crate) fn is_own_annotation(name: &str) -> bool {
    [LISTENER_NAMES, QUALIFIED_PARTS, NO_LOOPBACK, LAST_APPLIED].contains(&name)
}
