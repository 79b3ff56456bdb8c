//! The authentication middleware, and the paths that need no credentials.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::SET_COOKIE;
use axum::http::request::Parts;
use axum::http::{Method, Response, StatusCode};
use axum::middleware::Next;
use axum::response::IntoResponse;

use crate::audit::{Event, Record};
use crate::auth::{authentication, authorization, login};
use crate::context::Server;
use crate::http::auth_failure::Refused;
use crate::http::metrics;
use crate::request::caller::{Caller, Peer};

/// Paths that need no credentials. The dashboard's files hold no secrets, and are needed to sign in.
const ANONYMOUS: [&str; 5] = ["/healthz", "/livez", "/readyz", "/version", login::BARE_PATH];
/// Paths whose handlers do their own authentication.
const SIGN_IN: [&str; 4] = [
    login::PATH,
    login::TICKET_PATH,
    login::OIDC_PATH,
    login::OIDC_CALLBACK_PATH,
];

/// Authenticates a request and attaches its [`Caller`], or rejects it.
pub(crate) async fn admit(State(server): State<Arc<Server>>, request: Request, next: Next) -> Response<Body> {
    let path = request.uri().path();
    if ANONYMOUS.contains(&path.trim_end_matches('/')) || path.starts_with(login::UI_PATH) || SIGN_IN.contains(&path) {
        return next.run(request).await;
    }
    let (mut head, body) = request.into_parts();
    let peer = head.extensions.get::<Peer>();
    let caller = match authentication::authenticate(&server, peer, (&head.method, &head.uri, &head.headers)).await {
        Ok(caller) => Arc::new(caller),
        Err(refused) => return reject(&server, &head, refused).await,
    };
    let path = head.uri.path();
    // Resource requests are authorized later, once their path is parsed.
    if !is_resource_path(path) {
        let verb = head.method.as_str().to_ascii_lowercase();
        if let Err(status) = authorization::check_path(&server, &caller, &verb, path) {
            let record = Record::of(Event::Refused, &caller).on_path(&verb, path);
            server.audit.log(record.with_error(&status)).await;
            return status.into_response();
        }
    }
    head.extensions.insert(Arc::clone(&caller));
    let mut response = next.run(Request::from_parts(head, body)).await;
    if let Some(newer) = login::renewal(&server, &caller) {
        response.headers_mut().append(SET_COOKIE, newer);
    }
    response
}

/// Counts and audits an authentication failure, and builds its response.
pub(crate) async fn reject(server: &Server, head: &Parts, refused: Refused) -> Response<Body> {
    let peer = head.extensions.get::<Peer>();
    metrics::sign_in_failed(refused.kind);
    // The dashboard queries the current user on load, which is not a login attempt.
    let is_user_query = refused.kind == metrics::AuthFailureKind::Nothing
        && head.method == Method::GET
        && SIGN_IN.contains(&head.uri.path());
    // Throttled attempts are only counted, so that they cannot flood the audit log.
    if refused.kind != metrics::AuthFailureKind::Limited && !is_user_query {
        let caller = Caller::anonymous(peer.map(|peer| peer.address));
        let record = Record::of(Event::SignInFailed, &caller)
            .on_path(&head.method.as_str().to_ascii_lowercase(), head.uri.path())
            .with_error(&refused.status)
            .with_cause(refused.cause);
        server.audit.log(record).await;
    }
    let is_unknown = refused.status.code() == StatusCode::UNAUTHORIZED;
    let mut response = refused.status.into_response();
    if is_unknown && let Some(clear) = login::clear_cookie(peer, &head.headers) {
        response.headers_mut().append(SET_COOKIE, clear);
    }
    response
}

/// Whether the path is below an API version, and so belongs to the resource routes.
fn is_resource_path(path: &str) -> bool {
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    match segments.as_slice() {
        ["api", _, rest @ ..] | ["apis", _, _, rest @ ..] => rest.iter().any(|segment| !segment.is_empty()),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::is_resource_path;

    #[test]
    fn resources_are_below_a_version() {
        for (path, expected) in [
            ("/api/v1/services", true),
            ("/api/v1/", false),
            ("/api/v1", false),
            ("/apis/guideway.dev/v1alpha1", false),
            ("/apis/guideway.dev/v1alpha1/nodes", true),
            ("/apis/guideway.dev", false),
            ("/metrics", false),
            ("/openapi/v3/apis/guideway.dev/v1alpha1", false),
            ("/", false),
        ] {
            assert_eq!(is_resource_path(path), expected, "{path}");
        }
    }
}
