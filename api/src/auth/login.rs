//! Dashboard login: exchanges a token for an HttpOnly cookie.
//!
//! `POST /sign-in` with a bearer token sets the cookie. `GET` returns the current user and renews it. `DELETE` revokes
//! all of the token's cookies on every node. `POST /sign-in/pass` issues a short-lived hand-off ticket, with which the
//! dashboard signs in at another node if this one fails.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{CACHE_CONTROL, SET_COOKIE};
use axum::http::{HeaderMap, HeaderValue, Response, StatusCode};
use axum::response::IntoResponse;
use guideway_resources::Object;
use guideway_state::Command;
use guideway_state::command::Part;
use guideway_wire::sign_in::SignedInUser;
use serde_json::{Value, json};

use crate::audit::{Event, Record};
use crate::auth::authentication;
use crate::auth::authentication::origin::{self, Origin};
use crate::auth::middleware;
use crate::context::Server;
use crate::http::auth_failure::Refused;
use crate::http::clock::now;
use crate::http::errors::not_committed;
use crate::http::errors::object_of;
use crate::http::metrics;
use crate::http::response;
use crate::http::status::Status;
use crate::request::caller::{Caller, Peer};
use crate::request::cookie::{self, Cookie};
use crate::request::credential::Credential;

pub(crate) const PATH: &str = "/sign-in";
/// The path that issues hand-off tickets.
pub(crate) const TICKET_PATH: &str = "/sign-in/pass";
/// The path that lists the OIDC providers and starts a single sign-on.
pub(crate) const OIDC_PATH: &str = "/sign-in/oidc";
/// The path that finishes a single sign-on.
pub(crate) const OIDC_CALLBACK_PATH: &str = "/sign-in/oidc/callback";

/// Token annotation with the time and `resourceVersion` of the last sign-out.
const SIGNED_OUT: &str = "guideway.dev/signed-out";

/// Signs in with the token or hand-off ticket in `Authorization`.
pub(crate) async fn sign_in(State(server): State<Arc<Server>>, request: Request) -> Response<Body> {
    let (head, _body) = request.into_parts();
    let peer = head.extensions.get::<Peer>();
    let signed_in = match Origin::of(&head.uri, &head.headers) {
        Origin::Cross => Err(Refused::foreign()),
        Origin::Same | Origin::Unspecified => authentication::by_ticket(&server, peer, &head.headers)
            .unwrap_or_else(|| authentication::by_token(&server, peer, &head.headers)),
    };
    let caller = match signed_in {
        Ok(caller) => caller,
        Err(refused) => return middleware::reject(&server, &head, refused).await,
    };
    let secure = peer.is_some_and(|peer| peer.tls) || origin::is_https(&head.headers);
    begin(&server, caller, secure, PATH)
        .await
        .unwrap_or_else(IntoResponse::into_response)
}

/// Issues the cookie of the caller's token, in response to a request to `path`.
pub(super) async fn begin(server: &Server, caller: Caller, secure: bool, path: &str) -> Result<Response<Body>, Status> {
    let _permit = server.admit_request(&caller)?;
    let slot = server.audit.admit().await?;
    let state = server.cluster.watch().borrow().state.clone();
    let record = caller
        .token()
        .and_then(|id| crate::request::credential::record(&state, id));
    let token = record.ok_or_else(Status::unauthorized)?;
    let cookie = match &caller.credential {
        // A ticket keeps the original login time, so it cannot extend the maximum session lifetime.
        Some(Credential::Cookie { cookie, .. }) => cookie.renewed(token, now(), &server.limits),
        _ => Cookie::begin(token, now(), &server.limits),
    };
    metrics::signed_in();
    let line = Record::of(Event::SignIn, &caller).on_path("post", path);
    slot.write(line.done(StatusCode::OK));
    Ok(with_cookie(
        server,
        user_info(server, &caller, Some(&cookie)),
        &cookie,
        secure,
    ))
}

/// Returns the current user, and renews the cookie if one authenticated the request.
pub(crate) async fn show(State(server): State<Arc<Server>>, request: Request) -> Response<Body> {
    let (head, _body) = request.into_parts();
    let peer = head.extensions.get::<Peer>();
    let caller = match authentication::authenticate(&server, peer, (&head.method, &head.uri, &head.headers)).await {
        Ok(caller) => caller,
        Err(refused) => return middleware::reject(&server, &head, refused).await,
    };
    match renewed(&server, &caller) {
        Some((cookie, secure)) => with_cookie(&server, user_info(&server, &caller, Some(&cookie)), &cookie, secure),
        None => no_store(response::json(StatusCode::OK, &user_info(&server, &caller, None))),
    }
}

/// Issues a hand-off ticket to a caller authenticated by cookie.
pub(crate) async fn issue_ticket(State(server): State<Arc<Server>>, request: Request) -> Response<Body> {
    let (head, _body) = request.into_parts();
    let peer = head.extensions.get::<Peer>();
    let caller = match authentication::authenticate(&server, peer, (&head.method, &head.uri, &head.headers)).await {
        Ok(caller) => caller,
        Err(refused) => return middleware::reject(&server, &head, refused).await,
    };
    let Some(Credential::Cookie { cookie, .. }) = &caller.credential else {
        return Status::bad_request(
            "a hand-off ticket requires a session cookie; a client certificate or token is already valid on every node",
        )
        .into_response();
    };
    let (ticket, expires) = cookie.ticket(&server.cookie_key, now(), &server.limits);
    no_store(response::json(
        StatusCode::OK,
        &json!({ "pass": ticket, "ends": expires.to_string() }),
    ))
}

/// Whether the request has a valid cookie. Ignores other credentials and counts no failure.
pub(crate) fn has_valid_cookie(server: &Server, peer: Option<&Peer>, headers: &HeaderMap) -> bool {
    let sent = cookie::sent(headers, peer.is_some_and(|peer| peer.tls));
    let verified = sent.and_then(|(value, secure)| {
        let cookie = Cookie::verify(&server.cookie_key, value)?;
        Some(Credential::Cookie { cookie, secure })
    });
    let state = server.cluster.watch().borrow().state.clone();
    verified.is_some_and(|credential| credential.user(&state, now()).is_ok())
}

/// Revokes all cookies of the session's token, and clears the browser's cookie.
pub(crate) async fn sign_out(State(server): State<Arc<Server>>, request: Request) -> Response<Body> {
    let (head, _body) = request.into_parts();
    let peer = head.extensions.get::<Peer>();
    let Some((_, secure)) = cookie::sent(&head.headers, peer.is_some_and(|peer| peer.tls)) else {
        return Status::bad_request(
            "the request has no session cookie to sign out; to revoke a token, run `guideway token revoke`",
        )
        .into_response();
    };
    let caller = match authentication::authenticate(&server, peer, (&head.method, &head.uri, &head.headers)).await {
        Ok(caller) => Arc::new(caller),
        Err(refused) => return middleware::reject(&server, &head, refused).await,
    };
    let mut response = match revoke_cookies(&server, &caller).await {
        Ok(()) => response::json(StatusCode::OK, &json!({"status": "signed out"})),
        Err(status) => status.into_response(),
    };
    if let Some(clear) = cookie::clear(secure) {
        response.headers_mut().append(SET_COOKIE, clear);
    }
    no_store(response)
}

/// Bumps the token's `resourceVersion`, which invalidates cookies issued for older versions. A token from single sign-on
/// has no other use, and is deleted.
async fn revoke_cookies(server: &Server, caller: &Arc<Caller>) -> Result<(), Status> {
    let Some(Credential::Cookie { cookie, .. }) = &caller.credential else {
        return Err(Status::bad_request(
            "the request was authenticated by a client certificate or token, so its cookie was ignored; send only \
             the cookie",
        ));
    };
    let _permit = server.admit_request(caller)?;
    let mut slot = server.audit.admit().await?;
    let state = server.cluster.watch().borrow().state.clone();
    let Some(token) = crate::request::credential::record(&state, &cookie.token) else {
        return Ok(());
    };
    let before = token.metadata.resource_version;
    let mut changed = token.clone();
    let annotation = format!("{} {before}", now());
    changed.metadata.annotations.insert(SIGNED_OUT.to_owned(), annotation);
    let uid = Some(changed.metadata.uid.clone());
    let object = Object::ApiToken(Arc::new(changed));
    let command = match crate::request::oidc::session_version(token) {
        Some(_) => Command::Delete {
            key: object.key(),
            expected: None,
            uid,
        },
        None => Command::Replace {
            uid,
            object,
            part: Part::Main,
            expected: None,
        },
    };
    let line = Record::of(Event::SignOut, caller).on_path("delete", PATH);
    slot.begin(caller, [line.clone().versions(Some(before), None)]);
    let committed = server.cluster.propose(command).await;
    let result = match committed {
        Ok(committed) => object_of(committed.outcome).map(|object| (object, committed.index)),
        Err(failure) => Err(not_committed(&failure)),
    };
    match result {
        Ok((object, index)) => {
            let after = object.meta().resource_version;
            slot.write(line.versions(Some(before), Some(after)).at(index).done(StatusCode::OK));
            Ok(())
        }
        Err(status) => {
            slot.write(line.versions(Some(before), None).with_error(&status));
            Err(status)
        }
    }
}

/// The renewed cookie and its `Secure` flag, if a cookie authenticated the caller.
fn renewed(server: &Server, caller: &Caller) -> Option<(Cookie, bool)> {
    let Some(Credential::Cookie { cookie, secure }) = &caller.credential else {
        return None;
    };
    let state = server.cluster.watch().borrow().state.clone();
    let token = crate::request::credential::record(&state, &cookie.token)?;
    Some((cookie.renewed(token, now(), &server.limits), *secure))
}

/// The `Set-Cookie` value that renews a cookie close to expiry.
pub(crate) fn renewal(server: &Server, caller: &Caller) -> Option<HeaderValue> {
    match &caller.credential {
        Some(Credential::Cookie { cookie, .. }) if cookie.needs_renewal(now(), &server.limits) => {
            let (newer, secure) = renewed(server, caller)?;
            // Renewal cannot go beyond the token's expiry or the maximum session lifetime.
            (newer.expires > cookie.expires).then(|| header(server, &newer, secure))?
        }
        _ => None,
    }
}

/// The `Set-Cookie` value that clears a rejected cookie.
pub(crate) fn clear_cookie(peer: Option<&Peer>, headers: &HeaderMap) -> Option<HeaderValue> {
    let (_, secure) = cookie::sent(headers, peer.is_some_and(|peer| peer.tls))?;
    cookie::clear(secure)
}

fn user_info(server: &Server, caller: &Caller, cookie: Option<&Cookie>) -> Value {
    let state = server.cluster.watch().borrow().state.clone();
    let bound = || guideway_state::rbac::bound_namespaces(&state, &caller.user);
    let is_confined = !super::authorization::can_list(&state, caller, "backends");
    json!(SignedInUser {
        user: caller.user.name.clone(),
        groups: caller.user.groups.clone(),
        namespaces: is_confined.then(|| bound().into_iter().map(str::to_owned).collect()),
        token: cookie.map(|cookie| cookie.token.clone()),
        ends: cookie.map(|cookie| cookie.expires.to_string()),
    })
}

fn with_cookie(server: &Server, body: Value, cookie: &Cookie, secure: bool) -> Response<Body> {
    let mut response = response::json(StatusCode::OK, &body);
    if let Some(set) = header(server, cookie, secure) {
        response.headers_mut().append(SET_COOKIE, set);
    }
    no_store(response)
}

fn header(server: &Server, cookie: &Cookie, secure: bool) -> Option<HeaderValue> {
    let left = cookie.expires.unix_seconds.saturating_sub(now().unix_seconds).max(0);
    cookie::set(&cookie.signed(&server.cookie_key), left, secure)
}

/// Responses may hold secrets, so forbid caching.
pub(super) fn no_store(mut response: Response<Body>) -> Response<Body> {
    response
        .headers_mut()
        .insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// The dashboard's path without the trailing slash.
pub(crate) const BARE_PATH: &str = "/ui";

/// The path prefix of the dashboard's files.
pub(crate) const UI_PATH: &str = "/ui/";
