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

/// Paths that anyone may get. The files of the dashboard hold no secret, and it must be loaded to sign in with it.
const ANONYMOUS: [&str; 5] = ["/healthz", "/livez", "/readyz", "/version", login::BARE_PATH];
/// Where who asks is found out by the handlers themselves: signing in is for those who are not.
const SIGN_IN: [&str; 2] = [login::PATH, login::PASS_PATH];

/// Lets a request through with its [`Caller`], or answers it.
pub(crate) async fn admit(State(server): State<Arc<Server>>, request: Request, next: Next) -> Response<Body> {
    let path = request.uri().path();
    if ANONYMOUS.contains(&path.trim_end_matches('/')) || path.starts_with(login::UI_PATH) || SIGN_IN.contains(&path) {
        return next.run(request).await;
    }
    let (mut head, body) = request.into_parts();
    let peer = head.extensions.get::<Peer>();
    let caller = match authentication::sign_in(&server, peer, (&head.method, &head.uri, &head.headers)) {
        Ok(caller) => Arc::new(caller),
        Err(refused) => return turned_away(&server, &head, refused).await,
    };
    let path = head.uri.path();
    // Requests on resources are judged where their path is read.
    if !is_on_resource(path) {
        let verb = head.method.as_str().to_ascii_lowercase();
        if let Err(status) = authorization::check_path(&server, &caller, &verb, path) {
            let record = Record::of(Event::Refused, &caller).on_path(&verb, path);
            server.audit.note(record.answered(&status)).await;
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

/// The answer for whom nobody could be signed in for; it is counted and written down.
pub(crate) async fn turned_away(server: &Server, head: &Parts, refused: Refused) -> Response<Body> {
    let peer = head.extensions.get::<Peer>();
    metrics::sign_in_failed(refused.fault);
    // A dashboard that is opened asks who is signed in; nobody has tried anything.
    let only_asks = refused.fault == metrics::AuthFailureKind::Nothing
        && head.method == Method::GET
        && SIGN_IN.contains(&head.uri.path());
    // What is over the limit is only counted, or the limit would be one for others and not for the audit log.
    if refused.fault != metrics::AuthFailureKind::Limited && !only_asks {
        let caller = Caller::anonymous(peer.map(|peer| peer.address));
        let record = Record::of(Event::SignInFailed, &caller)
            .on_path(&head.method.as_str().to_ascii_lowercase(), head.uri.path())
            .answered(&refused.status)
            .because(refused.why);
        server.audit.note(record).await;
    }
    let is_unknown = refused.status.code() == StatusCode::UNAUTHORIZED;
    let mut response = refused.status.into_response();
    if is_unknown && let Some(forget) = login::forgotten(peer, &head.headers) {
        response.headers_mut().append(SET_COOKIE, forget);
    }
    response
}

/// Whether the routes of resources answer this path: something below a version.
fn is_on_resource(path: &str) -> bool {
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    match segments.as_slice() {
        ["api", _, rest @ ..] | ["apis", _, _, rest @ ..] => rest.iter().any(|segment| !segment.is_empty()),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::is_on_resource;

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
            assert_eq!(is_on_resource(path), expected, "{path}");
        }
    }
}
