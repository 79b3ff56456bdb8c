//! `ExposedService` of `guideway.dev/v1alpha1`: the objects of a service, read and written as one. It is not stored.

mod write;

use std::collections::BTreeMap;

use axum::body::Body;
use axum::http::{HeaderMap, Response, StatusCode};
use guideway_expose::{KINDS, LABEL, belongs_to};
use guideway_resources::name::Name;
use guideway_resources::{Kind, Object};
use guideway_state::{State, serving};
use serde_json::Value;

pub(super) use self::write::check_address_pool;

use crate::auth::authorization;
use crate::catalog::Verb;
use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::body::Payload;
use crate::http::query::Parameters;
use crate::http::response;
use crate::http::status::Status;
use crate::request::selection::Selection;
use crate::request::target::Target;
use crate::resources::computed::Listing;
use crate::resources::rollbacks::target_of;
use crate::resources::types::exposed_service::{ServiceBody, ServicePhase, ServiceStatus};
use crate::resources::types::{self, Metadata};

const FIELDS: &[&str] = &["metadata.name", "metadata.namespace"];

/// Prefix of a `continue` token; `namespace/name` of the page's last service follows.
const TOKEN_PREFIX: &str = "exposedservices.";

/// Handles every verb but a list.
pub(crate) async fn handle(
    server: &Server,
    target: &Target,
    verb: Verb,
    (parameters, headers): (&Parameters, &HeaderMap),
    payload: &Payload,
) -> Result<Response<Body>, Status> {
    match verb {
        Verb::Get => {
            let state = server.state(parameters.freshness()?).await?;
            let objects = stored_objects(&state, target, target.name())?;
            let status = status(&state, target, target.name(), &objects);
            let service = encode(target, target.name(), &objects, status);
            let service = service.ok_or_else(|| Status::not_found(&target.resource, target.name()))?;
            Ok(response::json(StatusCode::OK, &target.view.one(target, service)))
        }
        Verb::Delete => write::delete(server, target, (parameters, headers), payload).await,
        _ => write::write(server, target, (parameters, headers), payload).await,
    }
}

/// One page of the selected services, by namespace and name.
pub(crate) async fn find(server: &Server, target: &Target, parameters: &Parameters) -> Result<Listing, Status> {
    let selection = Selection::read(parameters, FIELDS, server.limits.list_page)?;
    let after = selection.continue_token.as_deref().map(decode_token).transpose()?;
    let state = server.state(selection.freshness).await?;
    let target = target.clone();
    let listing = blocking(move || {
        let mut services = BTreeMap::<(&str, &str), Vec<&Object>>::new();
        for object in KINDS
            .into_iter()
            .flat_map(|kind| state.list(kind, target.namespace.as_deref(), None))
        {
            if let Some(name) = object.meta().labels.get(LABEL) {
                services
                    .entry((&object.meta().namespace, name))
                    .or_default()
                    .push(object);
            }
        }
        services.retain(|(namespace, name), objects| {
            objects
                .iter()
                .any(|object| object.kind() == Kind::Gateway && object.meta().name == *name)
                && after
                    .as_ref()
                    .is_none_or(|(last_namespace, last)| (*namespace, *name) > (&**last_namespace, &**last))
                && selection
                    .matches(|field| vec![(*if field == "metadata.name" { name } else { namespace }).to_owned()])
        });
        let last = services
            .keys()
            .nth(selection.limit - 1)
            .filter(|_| services.len() > selection.limit);
        let next = last.map(|(namespace, name)| format!("{TOKEN_PREFIX}{namespace}/{name}"));
        let mut items = Vec::new();
        for ((namespace, name), objects) in services.into_iter().take(selection.limit) {
            let target = Target {
                namespace: Some(namespace.to_owned()),
                ..target.clone()
            };
            let objects = readable(&state, &target, objects)?;
            items.extend(encode(&target, name, &objects, status(&state, &target, name, &objects)));
        }
        Ok(Listing {
            items,
            warnings: Vec::new(),
            next,
        })
    });
    listing.await?
}

fn decode_token(text: &str) -> Result<(String, String), Status> {
    let position = text.strip_prefix(TOKEN_PREFIX).and_then(|rest| rest.split_once('/'));
    let position = position.map(|(namespace, name)| (namespace.to_owned(), name.to_owned()));
    position.ok_or_else(|| {
        Status::bad_request(
            "continue key is not valid: it was not issued by a list of ExposedServices; restart the list without it",
        )
    })
}

/// The objects whose names a service may use, in the order of their deletion.
fn candidates<'a>(state: &'a State, namespace: &'a str, name: &'a str) -> impl Iterator<Item = &'a Object> {
    KINDS.into_iter().flat_map(move |kind| {
        let first = Name::new(namespace, name).key(kind);
        let later = state.list(kind, Some(namespace), Some(&first));
        let all = state
            .get(&first)
            .into_iter()
            .chain(later.take_while(move |object| object.meta().name.starts_with(name)));
        Vec::from_iter(all.filter(|object| guideway_expose::may_belong(name, &object.meta().name)))
    })
}

/// The objects of a service, in the order of their deletion.
pub(super) fn own_objects<'a>(state: &'a State, target: &'a Target, name: &'a str) -> Vec<&'a Object> {
    let all = candidates(state, target.namespace.as_deref().unwrap_or_default(), name);
    all.filter(|object| belongs_to(name, object.meta())).collect()
}

/// [`own_objects`], or 403 if the caller may not get one of them.
pub(super) fn stored_objects(state: &State, target: &Target, name: &str) -> Result<Vec<Object>, Status> {
    readable(state, target, own_objects(state, target, name))
}

/// The objects of other owners whose names the service may need. A plan reveals only their kinds and names.
pub(super) fn foreign_objects(state: &State, namespace: &str, name: &str) -> Vec<Object> {
    let foreign = candidates(state, namespace, name).filter(|object| !belongs_to(name, object.meta()));
    foreign.cloned().collect()
}

/// The objects, or 403 if the caller may not get one of them.
fn readable(state: &State, target: &Target, objects: Vec<&Object>) -> Result<Vec<Object>, Status> {
    for object in &objects {
        let target = target_of(target, &object.key());
        authorization::check_in(state, &target, Verb::Get.as_str(), &object.meta().name)?;
    }
    Ok(objects.into_iter().cloned().collect())
}

pub(super) fn encoded(object: &Object) -> Value {
    object.encode(object.kind().info().version)
}

/// The phase of a service, from the problems of its routes.
fn status(state: &State, target: &Target, name: &str, objects: &[Object]) -> ServiceStatus {
    let routes = objects.iter().filter(|object| object.as_route().is_some());
    let routes = Vec::from_iter(routes.map(Object::key));
    let mut problems = Vec::from_iter(routes.iter().flat_map(|route| serving::route_problems(state, route)));
    let step = routes.iter().find_map(|route| serving::pending_step(state, route));
    let redirects = objects.iter().any(
        |object| matches!(object, Object::ClientTrafficPolicy(policy) if policy.spec.redirect_to_https == Some(true)),
    );
    if redirects {
        let gateway = Name::new(target.namespace.as_deref().unwrap_or_default(), name).key(Kind::Gateway);
        problems.extend(serving::object_problems(state, &gateway));
    }
    let (phase, messages) = match step {
        _ if routes.is_empty() && !redirects => {
            (ServicePhase::Down, vec![format!("it has no route; write {name} again")])
        }
        Some(step) if problems.is_empty() => (ServicePhase::Pending, vec![step]),
        _ if problems.is_empty() => (ServicePhase::Serving, Vec::new()),
        _ => {
            let is_down = problems.iter().any(|problem| problem.is_down);
            let phase = if is_down {
                ServicePhase::Down
            } else {
                ServicePhase::Degraded
            };
            (
                phase,
                problems
                    .into_iter()
                    .map(|problem| problem.explanation.to_string())
                    .collect(),
            )
        }
    };
    ServiceStatus {
        phase: Some(phase),
        messages,
        ..ServiceStatus::default()
    }
}

/// `None` if the objects have no Gateway of this name.
fn encode(target: &Target, name: &str, objects: &[Object], mut status: ServiceStatus) -> Option<Value> {
    let gateway = objects.iter().find_map(|object| match object {
        Object::Gateway(gateway) if gateway.metadata.name == name => Some(gateway),
        _ => None,
    })?;
    let uid = format!("exposedservice-{}", gateway.metadata.uid.0);
    let metadata = Metadata {
        creation_timestamp: gateway.metadata.creation_timestamp.map(|time| time.to_string()),
        ..Metadata::namespaced(target.namespace.as_deref()?, name.to_owned(), uid)
    };
    status.addresses = guideway_expose::addresses(gateway);
    let spec = guideway_expose::describe(name, objects)?;
    Some(types::object(target, metadata, ServiceBody { spec, status }))
}
