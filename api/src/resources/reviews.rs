//! `RouteReview` of `guideway.dev/v1alpha1`: explains which endpoint a client would reach. Create-only and not stored.

pub(crate) mod pools;
mod spec;

use std::sync::Arc;

use axum::body::Body;
use axum::http::Response;
use guideway_plan::node::Protocol;
use guideway_plan::plan::{ListenerName, ListenerService, Plan};
use guideway_resources::Object;
use guideway_resources::object::FieldValidation;
use guideway_resources::validation::{Cause, CauseReason};
use guideway_state::plan;
use guideway_state::review::{Review, ReviewListener, ReviewRequest, review_for};
use guideway_state::{Refusal, State};
use serde_json::Value;

use crate::auth::authorization;
use crate::catalog::{Resource, Source};
use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::body::Payload;
use crate::http::errors::refused;
use crate::http::query::{Freshness, WriteParameters};
use crate::http::status::Status;
use crate::request::target::Target;
use crate::resources::create_only::{Received, wrong_type};
use crate::resources::types::review::{RouteReviewSpec, RouteReviewStatus};
use crate::resources::types::{ChoiceReason, ListenerRef};
use crate::rest::decode;
use crate::rest::managed_fields::take_managed_fields;

use self::spec::{ListenerSelector, Spec};

/// Path prefix for errors in the manifest.
const OBJECT: &str = "spec.withObject";

/// Handles `POST`: returns the review with its status.
pub(crate) async fn create(
    server: &Server,
    target: &Target,
    parameters: &WriteParameters,
    payload: &Payload,
) -> Result<Response<Body>, Status> {
    let received = Received::read::<RouteReviewSpec>(target, parameters, payload)?;
    let invalid = |causes| received.invalid(causes);
    let spec = Spec::read(&received.body).map_err(invalid)?;
    let namespace = target.namespace.clone().unwrap_or_default();
    let object = spec.with_object.as_ref().map(|manifest| decode(manifest, &namespace));
    let object = object.transpose().map_err(invalid)?;
    if let Some(object) = &object {
        // Simulating a write reveals existing state, so it needs the same permission.
        authorization::check_embedded(server, target, object.kind(), object)?;
    }
    let _guard = server.lock_dry_run(&target.caller).await;
    let state = server.state(Freshness::Linearizable).await?;
    let running = server.cluster.plan();
    let (caller, roles) = (Arc::clone(&target.caller), Arc::clone(&state));
    let found = blocking(move || {
        // Authorize against the real state, so that the simulated object grants nothing.
        let own = namespace.clone();
        let is_visible = |other: &str| other == own || authorization::can_get_routes(&roles, &caller, other);
        let state = match object {
            Some(object) => Arc::new(state.foresee_object(object).map_err(not_applied)?),
            None => state,
        };
        let plan = plan::compile(&state, running.as_deref());
        let request = request(spec, namespace, &plan)?;
        Ok(status(&state, &review_for(&state, &plan, &request, &is_visible)))
    });
    let status = found.await?.map_err(|cause| invalid(vec![cause]))?;
    Ok(received.respond(status))
}

fn request(spec: Spec, namespace: String, plan: &Plan) -> Result<ReviewRequest, Cause> {
    Ok(ReviewRequest {
        listener: match spec.selector {
            ListenerSelector::Named(listener) => ReviewListener::Named(ListenerName {
                namespace,
                gateway: spec.gateway,
                listener,
            }),
            ListenerSelector::At(protocol, port) => at_port(plan, (&namespace, &spec.gateway), protocol, port)?,
        },
        client: spec.client,
        sni: spec.sni,
        without: spec.without,
    })
}

/// Finds a Gateway's listener by port. Gateways on other addresses may use the same port.
fn at_port(
    plan: &Plan,
    (namespace, gateway): (&str, &str),
    protocol: Protocol,
    port: u16,
) -> Result<ReviewListener, Cause> {
    let all = plan
        .listeners
        .iter()
        .filter(|listener| listener.socket.protocol == protocol && listener.ports().contains(&port));
    let own = all.clone().flat_map(|listener| names(&listener.service));
    let mut own = own.filter(|name| name.namespace == namespace && name.gateway == gateway);
    let Some(name) = own.next() else {
        return Err(Cause {
            field: "spec.port".to_owned(),
            reason: CauseReason::FieldValueInvalid,
            message: format!("Invalid value: {port}: {namespace}/{gateway} has no listener on this port and protocol"),
        });
    };
    Ok(match all.count() {
        1 => ReviewListener::Port { protocol, port },
        _ => ReviewListener::Named(name.clone()),
    })
}

fn names(service: &ListenerService) -> Vec<&ListenerName> {
    match service {
        ListenerService::Opaque(listener) => vec![&listener.name],
        ListenerService::Tls(port) => port.listeners.iter().map(|listener| &listener.name).collect(),
    }
}

/// Decodes the manifest to simulate. Its namespace defaults to the review's.
fn decode(manifest: &Value, namespace: &str) -> Result<Object, Vec<Cause>> {
    let text = |field: &str| manifest[field].as_str().unwrap_or_default();
    let found = Resource::of_manifest(text("apiVersion"), text("kind"));
    let Some((resource, Source::Stored(kind))) = found.map(|(resource, _)| (resource, resource.source)) else {
        return Err(vec![Cause {
            field: format!("{OBJECT}.kind"),
            reason: CauseReason::FieldValueNotSupported,
            message: "must be the apiVersion and kind of a stored resource".to_owned(),
        }]);
    };
    let mut manifest = manifest.clone();
    if !manifest["metadata"].is_object() {
        return Err(vec![wrong_type(&format!("{OBJECT}.metadata"))]);
    }
    if resource.namespaced && decode::metadata_text(&manifest, "namespace").is_empty() {
        manifest["metadata"]["namespace"] = Value::from(namespace);
    }
    take_managed_fields(&mut manifest);
    let decoded = Object::decode(kind, manifest, FieldValidation::Strict).map_err(|causes| {
        let below = causes.into_iter().map(|cause| Cause {
            field: match cause.field.as_str() {
                "" => OBJECT.to_owned(),
                field => format!("{OBJECT}.{field}"),
            },
            ..cause
        });
        below.collect::<Vec<Cause>>()
    })?;
    if decoded.object.meta().name.is_empty() {
        return Err(vec![Cause {
            field: format!("{OBJECT}.metadata.name"),
            reason: CauseReason::FieldValueRequired,
            message: "is required: a review does not support generateName".to_owned(),
        }]);
    }
    Ok(decoded.object)
}

fn not_applied(refusal: Refusal) -> Cause {
    Cause {
        field: OBJECT.to_owned(),
        reason: CauseReason::FieldValueForbidden,
        message: format!("could not be applied: {}", refused(refusal).message()),
    }
}

fn status(state: &State, found: &Review) -> RouteReviewStatus {
    RouteReviewStatus {
        generation: found.generation,
        steps: found.steps.clone(),
        listener: found.listener.as_ref().map(ListenerRef::from),
        route: found.route.clone(),
        endpoint: found.endpoint,
        reason: found.why.map(ChoiceReason::from),
        row: found.row,
        resource_version: state.revision().to_string(),
    }
}
