//! Access reviews of `authorization.k8s.io/v1` and `authentication.k8s.io/v1`, as used by `kubectl auth can-i` and
//! `kubectl auth whoami`. Create-only and not stored.

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_resources::validation::{Cause, CauseReason};
use guideway_state::State;
use guideway_state::rbac::{Attributes, ResourceAttributes, User, authorize, held};
use serde_json::json;

use crate::catalog::{AccessReview, Resource};
use crate::context::Server;
use crate::http::body::Payload;
use crate::http::query::WriteParameters;
use crate::http::response;
use crate::http::status::Status;
use crate::request::target::Target;
use crate::resources::types::access::{
    AccessStatus, NonResourceAction, NonResourceRule, ResourceAction, ResourceRule, RulesSpec, RulesStatus,
    SelfAccessSpec, SelfSubjectStatus, SubjectAccessSpec, UserInfo,
};
use crate::resources::types::{from_json, to_json};
use crate::rest::decode;

/// Handles `POST`: returns the review with its status.
pub(crate) fn create(
    server: &Server,
    target: &Target,
    review: AccessReview,
    parameters: &WriteParameters,
    payload: &Payload,
) -> Result<Response<Body>, Status> {
    let mut warnings = Vec::new();
    let mut body = payload.object(parameters.fields, &mut warnings)?;
    if body["metadata"].is_null() {
        body["metadata"] = json!({});
    }
    decode::fill_from_path(target, &mut body)?;
    let state = server.cluster.watch().borrow().state.clone();
    let invalid = |cause: Cause| Status::invalid(&target.resource, "", vec![cause]);
    let user = &target.caller.user;
    let spec = &body["spec"];
    let status = match review {
        AccessReview::SelfSubject => to_json(SelfSubjectStatus {
            user_info: UserInfo {
                username: user.name.clone(),
                groups: user.groups.clone(),
            },
        }),
        AccessReview::SelfSubjectRules => to_json(rules(&state, user, &from_json(spec)).map_err(invalid)?),
        AccessReview::SelfSubjectAccess => {
            let spec: SelfAccessSpec = from_json(spec);
            let status = decision(&state, user, spec.resource_attributes, spec.non_resource_attributes);
            to_json(status.map_err(invalid)?)
        }
        AccessReview::SubjectAccess | AccessReview::LocalSubjectAccess => {
            let namespace = &spec["resourceAttributes"]["namespace"];
            let spec: SubjectAccessSpec = from_json(spec);
            let reviewed_user = subject(&spec).map_err(invalid)?;
            if matches!(review, AccessReview::LocalSubjectAccess) && namespace.as_str() != target.namespace.as_deref() {
                return Err(invalid(invalid_value(
                    "spec.resourceAttributes.namespace",
                    format!("{namespace}: must be the namespace of the review"),
                )));
            }
            let status = decision(
                &state,
                &reviewed_user,
                spec.resource_attributes,
                spec.non_resource_attributes,
            );
            to_json(status.map_err(invalid)?)
        }
    };
    body["status"] = status;
    let mut response = response::json(StatusCode::CREATED, &target.view.one(target, body));
    response::warn(&mut response, &warnings);
    Ok(response)
}

/// The user to check.
fn subject(spec: &SubjectAccessSpec) -> Result<User, Cause> {
    if spec.user.is_empty() && spec.groups.is_empty() {
        return Err(invalid_value(
            "spec.user",
            "must be set if spec.groups is empty".to_owned(),
        ));
    }
    // Do not add `system:authenticated`: the subject may be unauthenticated.
    Ok(User {
        name: spec.user.clone(),
        groups: spec.groups.clone(),
    })
}

fn decision(
    state: &State,
    user: &User,
    resource: Option<ResourceAction>,
    non_resource: Option<NonResourceAction>,
) -> Result<AccessStatus, Cause> {
    let decision = match (&resource, &non_resource) {
        (Some(action), None) => {
            let mut all = Resource::all();
            let served = all.find(|served| served.group == action.group && served.plural == action.resource);
            let needed = served
                .filter(|_| action.subresource != "drain")
                .map(|served| served.authorized_as());
            let (needed, verb) = match (served, action.verb.as_str()) {
                // A change to a service is authorized for each object that it writes, and most write its Backend.
                (Some(served), verb @ ("patch" | "update")) if served.is_service() => {
                    (Resource::all().find(|stored| stored.plural == "backends"), verb)
                }
                (Some(served), verb) => (needed, served.authorized_verb(verb)),
                (None, verb) => (needed, verb),
            };
            let decide = |resource: Option<Resource>| {
                let on = ResourceAttributes {
                    group: resource.map_or(&action.group, |resource| resource.group),
                    resource: resource.map_or(&action.resource, |resource| resource.plural),
                    subresource: &action.subresource,
                    namespace: &action.namespace,
                    name: &action.name,
                };
                authorize(state, user, &Attributes::resource(verb, on))
            };
            // A rule may name the service itself, or its parts.
            let on_service = served.filter(Resource::is_service).map(|service| decide(Some(service)));
            (on_service.filter(|decision| decision.allowed)).unwrap_or_else(|| decide(needed))
        }
        (None, Some(action)) => authorize(state, user, &Attributes::path(&action.verb, &action.path)),
        (Some(_), Some(_)) | (None, None) => {
            return Err(invalid_value(
                "spec",
                "must have exactly one of resourceAttributes and nonResourceAttributes".to_owned(),
            ));
        }
    };
    Ok(AccessStatus {
        allowed: decision.allowed,
        reason: Some(decision.reason).filter(|reason| !reason.is_empty()),
    })
}

fn rules(state: &State, user: &User, spec: &RulesSpec) -> Result<RulesStatus, Cause> {
    if spec.namespace.is_empty() {
        return Err(invalid_value("spec.namespace", "must be set".to_owned()));
    }
    let (mut resource_rules, mut non_resource_rules) = (Vec::new(), Vec::new());
    for grant in held(state, user, &spec.namespace) {
        for rule in grant.rules.iter() {
            if rule.non_resource_urls.is_empty() {
                resource_rules.push(ResourceRule {
                    verbs: rule.verbs.clone(),
                    api_groups: rule.api_groups.clone(),
                    resources: rule.resources.clone(),
                    resource_names: rule.resource_names.clone(),
                });
            } else {
                non_resource_rules.push(NonResourceRule {
                    verbs: rule.verbs.clone(),
                    non_resource_urls: rule.non_resource_urls.clone(),
                });
            }
        }
    }
    let presented = presented_rules(&resource_rules);
    resource_rules.extend(presented);
    Ok(RulesStatus {
        resource_rules,
        non_resource_rules,
        incomplete: false,
    })
}

/// The rules for the kinds that have no permissions of their own, from those for the kinds that they present.
fn presented_rules(rules: &[ResourceRule]) -> Vec<ResourceRule> {
    let names = |list: &[String], name: &str| list.iter().any(|one| one == name || one == "*");
    let mut presented = Vec::new();
    for resource in Resource::all().filter(|resource| resource.authorized_as().plural != resource.plural) {
        let needed = resource.authorized_as();
        let granting = rules
            .iter()
            .filter(|rule| names(&rule.api_groups, needed.group) && names(&rule.resources, needed.plural));
        let implicit = granting
            .filter(|rule| !names(&rule.api_groups, resource.group) || !names(&rule.resources, resource.plural));
        presented.extend(implicit.map(|rule| ResourceRule {
            verbs: rule.verbs.clone(),
            api_groups: vec![resource.group.to_owned()],
            resources: vec![resource.plural.to_owned()],
            resource_names: rule.resource_names.clone(),
        }));
    }
    presented
}

fn invalid_value(field: &str, message: String) -> Cause {
    Cause {
        field: field.to_owned(),
        reason: CauseReason::FieldValueInvalid,
        message: format!("Invalid value: {message}"),
    }
}
