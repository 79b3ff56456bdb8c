//! `GET` on one ExposedService, whose status then also has the sessions that the nodes count.

use std::time::Duration;

use axum::body::Body;
use axum::http::{Response, StatusCode};
use guideway_plan::traffic::{Key, StatsQuery};
use guideway_resources::{Kind, ObjectKey};
use guideway_state::{State, serving};
use guideway_wire::exposed_service::ServiceStatus;
use tokio::time::timeout;

use crate::auth::authorization;
use crate::catalog::Resource;
use crate::context::Server;
use crate::http::query::Parameters;
use crate::http::response;
use crate::http::status::Status;
use crate::request::service_status;
use crate::request::target::Target;
use crate::resources::types::to_json;
use crate::rest::{services, write};

/// How long the nodes have to count. Reading a service must not be held up by a node that has just failed.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// Handles `GET` on one service.
pub(crate) async fn get(server: &Server, target: &Target, parameters: &Parameters) -> Result<Response<Body>, Status> {
    let state = services::state(server, target, parameters.freshness()?).await?;
    let key = target.key(Kind::ExposedService);
    let mut object = write::stored(&state, target, &key)?.encode(target.version);
    let mut status = service_status::of(&state, &key);
    let statistics = Target {
        resource: Resource::TRAFFIC_STATS,
        ..target.clone()
    };
    if authorization::check_in(&state, &statistics, "list", "").is_ok() {
        // Without every node's answer, the counts stay absent.
        drop(timeout(PEER_TIMEOUT, count_sessions(server, target, &state, &key, &mut status)).await);
    }
    object["status"] = to_json(status);
    Ok(response::json(StatusCode::OK, &target.view.one(target, object)))
}

async fn count_sessions(
    server: &Server,
    target: &Target,
    state: &State,
    service: &ObjectKey,
    status: &mut ServiceStatus,
) {
    let routes = state
        .parts_of(service)
        .into_iter()
        .filter(|part| part.as_route().is_some());
    let routes = Vec::from_iter(routes.map(|route| serving::route_name(&route.key())));
    if routes.is_empty() {
        return;
    }
    let mut keys = Vec::from_iter(routes.iter().cloned().map(Key::Route));
    for endpoint in status.servers.iter().flat_map(|server| &server.endpoints) {
        keys.extend(routes.iter().map(|route| Key::Endpoint(route.clone(), *endpoint)));
    }
    let mut active = vec![0; keys.len()];
    let _turn = server.queue_query(&target.caller).await;
    let found = server.cluster.traffic_stats(StatsQuery { keys, history: None }).await;
    if !found.silent.is_empty() {
        return;
    }
    for (_, of_node) in &found.nodes {
        for (sum, stats) in active.iter_mut().zip(of_node) {
            *sum += stats.as_ref().map_or(0, |stats| stats.active);
        }
    }
    let mut active = active.into_iter();
    status.sessions = Some(active.by_ref().take(routes.len()).sum());
    for server in &mut status.servers {
        server.sessions = Some(active.by_ref().take(routes.len() * server.endpoints.len()).sum());
    }
}
