//! The entry point, which routes paths to handlers.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::header::{CONTENT_TYPE, VARY};
use axum::http::{HeaderMap, HeaderValue, Method, Response, StatusCode, Uri};
use axum::response::IntoResponse;
use axum::routing::{any, get, post};
use axum::{Extension, Router};
use bytes::Bytes;
use futures_util::stream;
use serde_json::Value;

use crate::audit::{Event, Record};
use crate::auth::oidc::sign_in;
use crate::auth::{login, middleware};
use crate::context::{Options, Server};
use crate::http::blocking::blocking;
use crate::http::errors::read_failed;
use crate::http::query::Parameters;
use crate::http::status::Status;
use crate::http::{metrics, response};
use crate::openapi::{self, discovery};
use crate::ports::{Cluster, ReadinessCheck};
use crate::request::caller::Caller;
use crate::server::{dispatch, health};
use crate::ui;

const BACKUP: &str = "/backup";
const SUPPORT_BUNDLE: &str = "/support-bundle";

type Shared = State<Arc<Server>>;

/// The API over `cluster`.
pub fn router(cluster: Arc<dyn Cluster>, options: Options) -> Router {
    metrics::describe();
    let server = Arc::new(Server::new(cluster, options));
    let discovery = [
        ("/api", get(core_versions)),
        ("/api/{version}", get(core_resources)),
        ("/apis", get(groups)),
        ("/apis/{group}", get(group)),
        ("/apis/{group}/{version}", get(group_resources)),
        ("/version", get(version)),
    ];
    // The official Python client ends these paths with a slash.
    let routes = discovery.into_iter().fold(Router::new(), |routes, (path, handler)| {
        routes.route(&format!("{path}/"), handler.clone()).route(path, handler)
    });
    routes
        .route("/api/{version}/{*rest}", any(core_request))
        .route("/apis/{group}/{version}/{*rest}", any(group_request))
        .route("/openapi/v2", get(openapi_v2))
        .route("/openapi/v3", get(openapi_index))
        .route("/openapi/v3/{*path}", get(openapi_document))
        .route("/healthz", get(alive))
        .route("/livez", get(alive))
        .route("/readyz", get(ready))
        .route(
            login::PATH,
            get(login::show).post(login::sign_in).delete(login::sign_out),
        )
        .route(login::TICKET_PATH, post(login::issue_ticket))
        .route(login::OIDC_PATH, get(sign_in::list).post(sign_in::start))
        .route(login::OIDC_CALLBACK_PATH, post(sign_in::finish))
        .route(login::BARE_PATH, get(ui::redirect))
        .route(login::UI_PATH, get(ui::page))
        .route("/ui/{*name}", get(ui::file))
        .route("/metrics", get(metrics_text))
        .route(BACKUP, get(backup))
        .route(SUPPORT_BUNDLE, get(support_bundle))
        .fallback(no_such_path)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(axum::middleware::from_fn_with_state(
            Arc::clone(&server),
            middleware::admit,
        ))
        .layer(axum::middleware::map_request_with_state(
            server.limits.head_bytes,
            check_head_size,
        ))
        .with_state(server)
}

/// hyper bounds only its read buffer, so it accepts a larger head that the last read has completed.
async fn check_head_size(State(limit): State<usize>, request: Request) -> Result<Request, Status> {
    let url = request.uri().path_and_query().map_or(0, |url| url.as_str().len());
    let headers = (request.headers().iter()).map(|(name, value)| name.as_str().len() + value.len());
    if url + headers.sum::<usize>() > limit {
        return Err(Status::head_too_large(limit));
    }
    Ok(request)
}

async fn core_versions(headers: HeaderMap) -> Response<Body> {
    discovered(&headers, true, discovery::core_versions)
}

async fn groups(headers: HeaderMap) -> Response<Body> {
    discovered(&headers, false, discovery::group_list)
}

/// Returns aggregated discovery if the client accepts it.
fn discovered(headers: &HeaderMap, core: bool, plain: fn() -> Value) -> Response<Body> {
    let mut response = if discovery::wants_aggregated(headers) {
        let mut response = response::json(StatusCode::OK, &discovery::aggregated(core));
        let content_type = HeaderValue::from_static(discovery::AGGREGATED);
        response.headers_mut().insert(CONTENT_TYPE, content_type);
        response
    } else {
        response::json(StatusCode::OK, &plain())
    };
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
    response
}

async fn core_resources(Path(version): Path<String>) -> Response<Body> {
    json_response(discovery::resource_list("", &version))
}

async fn group(Path(group): Path<String>) -> Response<Body> {
    json_response(discovery::group(&group))
}

async fn group_resources(Path((group, version)): Path<(String, String)>) -> Response<Body> {
    json_response(discovery::resource_list(&group, &version))
}

fn json_response(result: Result<Value, Status>) -> Response<Body> {
    match result {
        Ok(body) => response::json(StatusCode::OK, &body),
        Err(status) => status.into_response(),
    }
}

async fn core_request(
    State(server): Shared,
    Path((version, rest)): Path<(String, String)>,
    request: Request,
) -> Response<Body> {
    dispatch::serve(server, "", &version, &rest, request).await
}

async fn group_request(
    State(server): Shared,
    Path((group, version, rest)): Path<(String, String, String)>,
    request: Request,
) -> Response<Body> {
    dispatch::serve(server, &group, &version, &rest, request).await
}

// The first request builds the OpenAPI documents. On the executor, that would delay this node's responses to the leader.
async fn openapi_v2(headers: HeaderMap) -> Result<Response<Body>, Status> {
    blocking(move || openapi::v2::document(&headers)).await
}

async fn openapi_index() -> Result<Response<Body>, Status> {
    blocking(|| response::json(StatusCode::OK, &openapi::index())).await
}

async fn openapi_document(Path(path): Path<String>, headers: HeaderMap) -> Result<Response<Body>, Status> {
    blocking(move || openapi::document(&path, &headers)).await?
}

async fn version(State(server): Shared) -> Response<Body> {
    response::json(StatusCode::OK, &health::version(&server.version))
}

async fn metrics_text(State(server): Shared, uri: Uri) -> Response<Body> {
    static RENDERING_METRICS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(1);
    let Some(text) = &server.metrics else {
        return no_such_path(uri).await.into_response();
    };
    // One page at a time bounds the CPU time and memory that scrapes take.
    let (text, permit) = (Arc::clone(text), RENDERING_METRICS.acquire().await);
    let page = tokio::task::spawn_blocking(move || {
        let _held = permit;
        text()
    });
    match page.await {
        Ok(page) => ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], page).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

/// Streams a backup of the replicated state. Of the built-in roles only `cluster-admin` may take one, because it
/// contains the flow hash key and token digests.
async fn backup(State(server): Shared, Extension(caller): Extension<Arc<Caller>>) -> Result<Response<Body>, Status> {
    let permit = server.admit_request(&caller)?;
    let slot = server.audit.admit().await?;
    let record = Record::of(Event::Backup, &caller).on_path("get", BACKUP);
    let applied = match server.cluster.linearizable().await {
        Ok(applied) => applied,
        Err(failure) => {
            let status = read_failed(&failure);
            slot.write(record.with_error(&status));
            return Err(status);
        }
    };
    slot.write(record.at(applied.index).done(StatusCode::OK));
    let chunks = server.cluster.backup(applied).map(move |chunk| {
        let _held = &permit;
        Ok::<Bytes, Infallible>(Bytes::from(chunk))
    });
    let mut response = response::stream(Body::from_stream(stream::iter(chunks)));
    let binary = HeaderValue::from_static("application/octet-stream");
    response.headers_mut().insert(CONTENT_TYPE, binary);
    Ok(response)
}

/// Returns every node's diagnostics. Of the built-in roles only `cluster-admin` may, because logs cover all namespaces.
async fn support_bundle(
    State(server): Shared,
    Extension(caller): Extension<Arc<Caller>>,
) -> Result<Response<Body>, Status> {
    let _permit = server.admit_request(&caller)?;
    let slot = server.audit.admit().await?;
    let nodes = server.cluster.diagnostics().await;
    let body = blocking(move || serde_json::to_vec(&nodes).unwrap_or_default()).await?;
    let record = Record::of(Event::SupportBundle, &caller).on_path("get", SUPPORT_BUNDLE);
    slot.write(record.done(StatusCode::OK));
    Ok(response::stream(Body::from(body)))
}

async fn alive(uri: Uri) -> Response<Body> {
    // Responding at all proves liveness.
    let ping = ReadinessCheck {
        name: "ping",
        result: Ok(String::new()),
    };
    let name = uri.path().trim_matches('/');
    health::report(name, &[ping], is_verbose(&uri))
}

async fn ready(State(server): Shared, uri: Uri) -> Response<Body> {
    let mut checks = server.cluster.readiness();
    if Parameters::of(&uri).is_ok_and(|parameters| parameters.has("strict")) {
        checks.iter_mut().for_each(health::make_strict);
    }
    health::report("readyz", &checks, is_verbose(&uri))
}

fn is_verbose(uri: &Uri) -> bool {
    Parameters::of(uri).is_ok_and(|parameters| parameters.has("verbose"))
}

async fn no_such_path(uri: Uri) -> Status {
    Status::no_such_path(format!(
        "the server could not find the requested resource: nothing is served at {}",
        uri.path()
    ))
}

async fn method_not_allowed(method: Method, uri: Uri) -> Status {
    let allowed: &[&str] = match uri.path() {
        login::PATH => &["GET", "POST", "DELETE"],
        login::OIDC_PATH => &["GET", "POST"],
        login::TICKET_PATH | login::OIDC_CALLBACK_PATH => &["POST"],
        _ => &["GET"],
    };
    Status::method_not_allowed(method.as_str(), uri.path(), allowed)
}
