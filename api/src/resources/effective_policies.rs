//! `EffectivePolicy` of `guideway.dev/v1alpha1`: each setting in force for an object, with its source. It is not stored.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::State;
use guideway_state::serving::{Settings, Subject, settings_along, settings_of, values_of};

use crate::auth::authorization;
use crate::catalog::Verb;
use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::query::Parameters;
use crate::http::response;
use crate::http::status::Status;
use crate::request::target::Target;
use crate::resources::types::effective_policy::{
    AllowedExposure, EffectivePolicyBody, EffectivePolicyStatus, SettingInForce, summary,
};
use crate::resources::types::{self, Metadata};

const KINDS: [Kind; 5] = [
    Kind::Gateway,
    Kind::ListenerSet,
    Kind::TcpRoute,
    Kind::UdpRoute,
    Kind::TlsRoute,
];

/// Handles `GET` on one object.
pub(crate) async fn get(server: &Server, target: &Target, parameters: &Parameters) -> Result<Response<Body>, Status> {
    let (state, target) = (server.state(parameters.freshness()?).await?, target.clone());
    blocking(move || {
        let (namespace, name) = (target.namespace.as_deref().unwrap_or_default(), target.name());
        let (keys, allowed) = match name.strip_prefix("namespace.") {
            Some(own) if own == namespace => (Vec::new(), allowed(&state, &target, namespace)?),
            Some(_) => return Err(Status::not_found(&target.resource, name)),
            None => (objects(&state, &target)?, None),
        };
        let mut subjects = BTreeMap::new();
        for key in keys {
            may_get(&state, &target, &key)?;
            subjects.append(&mut match key.kind {
                Kind::Gateway | Kind::ListenerSet => settings_of(&state, &key),
                _ => settings_along(&state, &key),
            });
        }
        let status = EffectivePolicyStatus {
            policies_add_up: true,
            settings: rows(&state, &target, subjects),
            allowed,
        };
        let metadata = Metadata::namespaced(
            namespace,
            name.to_owned(),
            format!("effectivepolicy-{namespace}-{name}"),
        );
        let object = types::object(&target, metadata, EffectivePolicyBody { status });
        Ok(response::json(StatusCode::OK, &target.view.one(&target, object)))
    })
    .await?
}

/// The limits of the namespace's ExposurePolicies, for a caller that may list those.
fn allowed(state: &State, target: &Target, namespace: &str) -> Result<Option<AllowedExposure>, Status> {
    authorization::check_in(
        state,
        &target.of(&target.key(Kind::ExposurePolicy)),
        Verb::List.as_str(),
        "",
    )?;
    let text = |ports: RangeInclusive<u16>| match ports.into_inner() {
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("{first}-{last}"),
    };
    Ok(state.allowed_in(namespace).map(|allowed| AllowedExposure {
        ports: allowed.ports.map(|ports| ports.into_iter().map(text).collect()),
        addresses: allowed.addresses,
        address_pools: allowed.address_pools,
        needs_address: allowed.needs_address,
        hostnames: allowed.hostnames,
        endpoint_addresses: allowed.endpoint_addresses,
        forwarding_modes: allowed.forwarding_modes,
    }))
}

/// The objects that the request's name stands for.
fn objects(state: &State, target: &Target) -> Result<Vec<ObjectKey>, Status> {
    let (singular, name) = target.name().split_once('.').unwrap_or_default();
    let mut keys = match KINDS.into_iter().find(|kind| kind.info().singular == singular) {
        Some(kind) => vec![ObjectKey {
            name: name.to_owned(),
            ..target.key(kind)
        }],
        None if singular == "exposedservice" => {
            let service = ObjectKey {
                name: name.to_owned(),
                ..target.key(Kind::ExposedService)
            };
            Vec::from_iter(state.parts_of(&service).into_iter().map(Object::key))
        }
        None => {
            return Err(Status::bad_request(
                "the name of an EffectivePolicy must be KIND.NAME, where KIND is gateway, listenerset, tcproute, udproute, tlsroute, \
                 exposedservice or namespace",
            ));
        }
    };
    keys.retain(|key| KINDS.contains(&key.kind) && state.get(key).is_some());
    match keys.is_empty() {
        true => Err(Status::not_found(&target.resource, target.name())),
        false => Ok(keys),
    }
}

fn may_get(state: &State, target: &Target, key: &ObjectKey) -> Result<(), Status> {
    authorization::check_in(state, &target.of(key), Verb::Get.as_str(), &key.name)
}

/// One row for each field and source.
fn rows(state: &State, target: &Target, subjects: BTreeMap<Subject, Settings>) -> Vec<SettingInForce> {
    let mut uses = BTreeMap::<_, Vec<String>>::new();
    for (subject, settings) in subjects {
        let is_backend = matches!(subject, Subject::Backend(..));
        for (name, source) in settings
            .into_iter()
            .filter_map(|(name, sources)| Some((name, sources.in_force?)))
        {
            uses.entry((is_backend, name, source))
                .or_default()
                .push(subject.to_string());
        }
    }
    let mut rows = Vec::new();
    for ((_, name, source), applies_to) in uses {
        let is_readable = may_get(state, target, &source).is_ok();
        let values = state
            .get(&source)
            .into_iter()
            .flat_map(|object| values_of(object, name));
        rows.extend(values.map(|(field, value)| SettingInForce {
            field,
            value: is_readable.then(|| summary(&value)),
            source: source.to_string(),
            applies_to: applies_to.clone(),
        }));
    }
    rows
}
