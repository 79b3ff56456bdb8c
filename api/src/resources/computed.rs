//! Handles requests on computed resources.

mod watch;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::Response;
use serde_json::Value;

use crate::catalog::{Computed, Verb};
use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::body::Payload;
use crate::http::query::{Parameters, WriteParameters};
use crate::http::response;
use crate::http::shutdown::ShutdownSignal;
use crate::http::status::Status;
use crate::request::target::Target;
use crate::resources::{
    access_reviews, audit_records, certificates, change_sets, closed_sessions, confirmations, custom_resources,
    endpoint_health, events, nodes, pins, pools, problems, reviews, revisions, rollbacks, rollouts, sessions,
    traffic_stats,
};
use crate::rest::delete::DeleteOptions;
use crate::rest::list::list_metadata;

/// The `resourceVersion` of objects without history. A watch from it starts with the current objects.
const UNVERSIONED: &str = "0";

/// One page of computed objects.
pub(crate) struct Listing {
    /// Full objects, in list order.
    pub(crate) items: Vec<Value>,
    /// Warnings about incomplete results.
    pub(crate) warnings: Vec<String>,
    /// Token of the next page, if there is one.
    pub(crate) next: Option<String>,
}

impl Listing {
    /// Builds the list response.
    async fn into_response(self, target: &Target) -> Result<Response<Body>, Status> {
        let Listing { items, warnings, next } = self;
        let target = target.clone();
        let list = blocking(move || {
            let metadata = list_metadata(UNVERSIONED, next.as_deref());
            target.view.list(&target, metadata, items).to_string()
        });
        let mut response = response::stream(Body::from(list.await?));
        response::warn(&mut response, &warnings);
        Ok(response)
    }
}

/// Lists a resource that is small enough to poll.
async fn find(server: &Server, target: &Target, source: Computed, parameters: &Parameters) -> Result<Listing, Status> {
    match source {
        Computed::CustomResourceDefinition => custom_resources::find(parameters),
        Computed::Node => nodes::find(server, target, parameters).await,
        Computed::Event => events::find(server, target, parameters).await,
        Computed::Problem => problems::find(server, target, parameters).await,
        Computed::Server => super::servers::find(server, target, parameters).await,
        Computed::Pool => pools::find(server, target, parameters).await,
        Computed::TrafficStats => traffic_stats::find(server, target, parameters).await,
        Computed::Certificate => certificates::find(server, target, parameters).await,
        Computed::ClosedSession => closed_sessions::find(server, target, parameters).await,
        Computed::SessionGroup => sessions::groups::find(server, target, parameters).await,
        Computed::EndpointHealth => endpoint_health::find(server, target, parameters).await,
        _ => Err(Status::internal(format!(
            "listing is not implemented for {}",
            target.resource.qualified()
        ))),
    }
}

/// Dispatches a request by resource and verb.
pub(crate) async fn handle(
    server: &Arc<Server>,
    target: &Target,
    (source, verb): (Computed, Verb),
    parameters: &Parameters,
    request: Request,
) -> Result<Response<Body>, Status> {
    if verb == Verb::Watch {
        let shutdown = request.extensions().get::<ShutdownSignal>().cloned();
        return match source {
            Computed::Session => sessions::watch(server, target, parameters, shutdown).await,
            _ => watch::watch(server, target, source, parameters, shutdown).await,
        };
    }
    if target.drain {
        return super::servers::drain::handle(server, target, verb, parameters, request).await;
    }
    let _permit = server.admit_request(&target.caller)?;
    let (head, body) = request.into_parts();
    let limit = match source {
        Computed::ChangeSet => server.limits.change_set_bytes,
        _ => server.limits.body_bytes,
    };
    let payload = Payload::read(&head.headers, body, limit).await?;
    let _turn = match queries_nodes(source) {
        true => server.queue_query(&target.caller).await,
        false => None,
    };
    match (source, verb) {
        (Computed::CustomResourceDefinition, Verb::Get) => custom_resources::get(target),
        (Computed::Node, Verb::Get) => nodes::get(server, target).await,
        (Computed::Event, Verb::Get) => events::get(server, target, parameters).await,
        (Computed::AuditRecord, Verb::List) => audit_records::list(server, target, parameters).await,
        (Computed::Revision, Verb::Get) => revisions::get(server, target, parameters).await,
        (Computed::Revision, Verb::List) => revisions::list(server, target, parameters).await,
        (Computed::Pin, Verb::Get) => pins::get(server, target, parameters).await,
        (Computed::Pin, Verb::List) => pins::list(server, target, parameters).await,
        (Computed::Server, Verb::Get) => super::servers::get(server, target, parameters).await,
        (Computed::Pool, Verb::Get) => pools::get(server, target, parameters).await,
        (Computed::EndpointHealth, Verb::Get) => endpoint_health::get(server, target, parameters).await,
        (Computed::TrafficStats, Verb::Get) => traffic_stats::get(server, target, parameters).await,
        (Computed::Certificate, Verb::Get) => certificates::get(server, target, parameters).await,
        (Computed::EffectivePolicy, Verb::Get) => super::effective_policies::get(server, target, parameters).await,
        (Computed::ClosedSession, Verb::Get) => closed_sessions::get(server, target).await,
        (Computed::Session, Verb::Get) => sessions::get(server, target, parameters).await,
        (Computed::Session, Verb::List) => sessions::list(server, target, parameters).await,
        (_, Verb::List) => {
            find(server, target, source, parameters)
                .await?
                .into_response(target)
                .await
        }
        (Computed::Session, Verb::Delete) => {
            let options = DeleteOptions::read(parameters, &payload)?;
            sessions::delete(server, target, options).await
        }
        (Computed::Session, Verb::DeleteCollection) => {
            let options = DeleteOptions::read(parameters, &payload)?;
            sessions::delete_collection(server, target, parameters, options).await
        }
        (_, Verb::Create) => create(server, target, source, &parameters.write(&head.headers)?, &payload).await,
        _ => Err(Status::internal(format!(
            "{} is not implemented for {}",
            verb.as_str(),
            target.resource.qualified()
        ))),
    }
}

/// Whether a request sends peer RPCs of its own.
fn queries_nodes(source: Computed) -> bool {
    matches!(
        source,
        Computed::AuditRecord
            | Computed::ClosedSession
            | Computed::EndpointHealth
            | Computed::Event
            | Computed::Node
            | Computed::PacketTrace
            | Computed::Problem
            | Computed::Server
            | Computed::Session
            | Computed::SessionGroup
            | Computed::TrafficStats
    )
}

async fn create(
    server: &Server,
    target: &Target,
    source: Computed,
    parameters: &WriteParameters,
    payload: &Payload,
) -> Result<Response<Body>, Status> {
    match source {
        Computed::RouteReview => reviews::create(server, target, parameters, payload).await,
        Computed::PacketTrace => super::packet_traces::create(server, target, parameters, payload).await,
        Computed::PoolReview => reviews::pools::create(server, target, parameters, payload).await,
        Computed::Rollback => rollbacks::create(server, target, parameters, payload).await,
        Computed::Confirmation => confirmations::create(server, target, parameters, payload).await,
        Computed::Switchover => super::switchovers::create(server, target, parameters, payload).await,
        Computed::RolloutReview => rollouts::create(server, target, parameters, payload).await,
        Computed::ChangeSet => change_sets::create(server, target, parameters, payload).await,
        Computed::Access(review) => access_reviews::create(server, target, review, parameters, payload),
        _ => Err(Status::internal(format!(
            "create is not implemented for {}",
            target.resource.qualified()
        ))),
    }
}
