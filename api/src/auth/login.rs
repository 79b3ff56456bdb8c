//! Dashboard login: exchanges a token for an HttpOnly cookie.
//!
//! `POST /sign-in` with a bearer token gives the cookie, `GET` says who one is and renews it, `DELETE` ends every cookie
//! of the token, on every node. `POST /sign-in/pass` gives what takes the page to another node when this one is lost: there
//! it stands for the token, once, for a short time.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{CACHE_CONTROL, SET_COOKIE};
use axum::http::{HeaderMap, HeaderValue, Response, StatusCode};
use axum::response::IntoResponse;
use guideway_model::command::Part;
use guideway_model::{Command, Object};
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

/// Where.
pub(crate) const PATH: &str = "/sign-in";
/// Where a pass is given.
pub(crate) const PASS_PATH: &str = "/sign-in/pass";

/// On the record of a token: when its cookies were last ended, and by which version of it.
const SIGNED_OUT: &str = "guideway.dev/signed-out";

/// Signs in with the token, or the pass, in `Authorization`.
pub(crate) async fn sign_in(State(server): State<Arc<Server>>, request: Request) -> Response<Body> {
    let (head, _body) = request.into_parts();
    let peer = head.extensions.get::<Peer>();
    let signed_in = match Origin::of(&head.uri, &head.headers) {
        Origin::Foreign => Err(Refused::foreign()),
        Origin::Own | Origin::Unsaid => authentication::by_pass(&server, peer, &head.headers)
            .unwrap_or_else(|| authentication::by_token(&server, peer, &head.headers)),
    };
    let caller = match signed_in {
        Ok(caller) => caller,
        Err(refused) => return middleware::turned_away(&server, &head, refused).await,
    };
    let secure = peer.is_some_and(|peer| peer.tls) || origin::is_by_tls(&head.headers);
    begin(&server, caller, secure)
        .await
        .unwrap_or_else(IntoResponse::into_response)
}

async fn begin(server: &Server, caller: Caller, secure: bool) -> Result<Response<Body>, Status> {
    let _permit = server.admit_request(&caller)?;
    let slot = server.audit.admit().await?;
    let state = server.cluster.watch().borrow().state.clone();
    let record = caller
        .token()
        .and_then(|id| crate::request::credential::record(&state, id));
    let token = record.ok_or_else(Status::unauthorized)?;
    let cookie = match &caller.credential {
        // The day of a pass began when the token was shown.
        Some(Credential::Cookie { cookie, .. }) => cookie.renewed(token, now(), &server.limits),
        _ => Cookie::begin(token, now(), &server.limits),
    };
    metrics::signed_in();
    let line = Record::of(Event::SignIn, &caller).on_path("post", PATH);
    slot.write(line.done(StatusCode::OK));
    Ok(with_cookie(server, who(&caller, Some(&cookie)), &cookie, secure))
}

/// Says who one is, and renews the cookie, if that is what says it.
pub(crate) async fn show(State(server): State<Arc<Server>>, request: Request) -> Response<Body> {
    let (head, _body) = request.into_parts();
    let peer = head.extensions.get::<Peer>();
    let caller = match authentication::sign_in(&server, peer, (&head.method, &head.uri, &head.headers)) {
        Ok(caller) => caller,
        Err(refused) => return middleware::turned_away(&server, &head, refused).await,
    };
    match renewed(&server, &caller) {
        Some((cookie, secure)) => with_cookie(&server, who(&caller, Some(&cookie)), &cookie, secure),
        None => private(response::json(StatusCode::OK, &who(&caller, None))),
    }
}

/// Gives who is signed in by a cookie a pass to another node.
pub(crate) async fn give_pass(State(server): State<Arc<Server>>, request: Request) -> Response<Body> {
    let (head, _body) = request.into_parts();
    let peer = head.extensions.get::<Peer>();
    let caller = match authentication::sign_in(&server, peer, (&head.method, &head.uri, &head.headers)) {
        Ok(caller) => caller,
        Err(refused) => return middleware::turned_away(&server, &head, refused).await,
    };
    let Some(Credential::Cookie { cookie, .. }) = &caller.credential else {
        return Status::bad_request(
            "a hand-off ticket requires a session cookie; a client certificate or token is already valid on every node",
        )
        .into_response();
    };
    let (pass, ends) = cookie.pass(&server.cookie_key, now(), &server.limits);
    private(response::json(
        StatusCode::OK,
        &json!({ "pass": pass, "ends": ends.to_string() }),
    ))
}

/// Whether a good cookie was sent. Whatever else was sent is not looked at, and that there is none is no failure.
pub(crate) fn is_known(server: &Server, peer: Option<&Peer>, headers: &HeaderMap) -> bool {
    let sent = cookie::sent(headers, peer.is_some_and(|peer| peer.tls));
    let verified = sent.and_then(|(value, secure)| {
        let cookie = Cookie::verify(&server.cookie_key, value)?;
        Some(Credential::Cookie { cookie, secure })
    });
    let state = server.cluster.watch().borrow().state.clone();
    verified.is_some_and(|credential| credential.user(&state, now()).is_ok())
}

/// Ends every cookie of the token whose cookie is sent, and has the browser forget it.
pub(crate) async fn sign_out(State(server): State<Arc<Server>>, request: Request) -> Response<Body> {
    let (head, _body) = request.into_parts();
    let peer = head.extensions.get::<Peer>();
    let Some((_, secure)) = cookie::sent(&head.headers, peer.is_some_and(|peer| peer.tls)) else {
        return Status::bad_request(
            "the request has no session cookie to sign out; to revoke a token, run `guideway token revoke`",
        )
        .into_response();
    };
    let caller = match authentication::sign_in(&server, peer, (&head.method, &head.uri, &head.headers)) {
        Ok(caller) => Arc::new(caller),
        Err(refused) => return middleware::turned_away(&server, &head, refused).await,
    };
    let mut response = match end(&server, &caller).await {
        Ok(()) => response::json(StatusCode::OK, &json!({"status": "signed out"})),
        Err(status) => status.into_response(),
    };
    if let Some(forget) = cookie::forget(secure) {
        response.headers_mut().append(SET_COOKIE, forget);
    }
    private(response)
}

/// Raises the version of the token's record: cookies of an older one open nothing.
async fn end(server: &Server, caller: &Arc<Caller>) -> Result<(), Status> {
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
    let mark = format!("{} {before}", now());
    changed.metadata.annotations.insert(SIGNED_OUT.to_owned(), mark);
    let command = Command::Replace {
        uid: Some(changed.metadata.uid.clone()),
        object: Object::ApiToken(Arc::new(changed)),
        part: Part::Main,
        expected: None,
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
            slot.write(line.versions(Some(before), None).answered(&status));
            Err(status)
        }
    }
}

/// A newer cookie for who was signed in by one, and whether it is for TLS alone.
fn renewed(server: &Server, caller: &Caller) -> Option<(Cookie, bool)> {
    let Some(Credential::Cookie { cookie, secure }) = &caller.credential else {
        return None;
    };
    let state = server.cluster.watch().borrow().state.clone();
    let token = crate::request::credential::record(&state, &cookie.token)?;
    Some((cookie.renewed(token, now(), &server.limits), *secure))
}

/// The header that brings a newer cookie, when the one that was sent is about to end.
pub(crate) fn renewal(server: &Server, caller: &Caller) -> Option<HeaderValue> {
    match &caller.credential {
        Some(Credential::Cookie { cookie, .. }) if cookie.is_ageing(now(), &server.limits) => {
            let (newer, secure) = renewed(server, caller)?;
            // Near the end of the token or of the day there is no newer one to be had.
            (newer.ends > cookie.ends).then(|| header(server, &newer, secure))?
        }
        _ => None,
    }
}

/// The header that has a browser forget the cookie which was not good enough.
pub(crate) fn forgotten(peer: Option<&Peer>, headers: &HeaderMap) -> Option<HeaderValue> {
    let (_, secure) = cookie::sent(headers, peer.is_some_and(|peer| peer.tls))?;
    cookie::forget(secure)
}

fn who(caller: &Caller, cookie: Option<&Cookie>) -> Value {
    let mut who = json!({ "user": caller.user.name, "groups": caller.user.groups });
    if let Some(cookie) = cookie {
        who["token"] = Value::from(cookie.token.as_str());
        who["ends"] = Value::from(cookie.ends.to_string());
    }
    who
}

fn with_cookie(server: &Server, body: Value, cookie: &Cookie, secure: bool) -> Response<Body> {
    let mut response = response::json(StatusCode::OK, &body);
    if let Some(set) = header(server, cookie, secure) {
        response.headers_mut().append(SET_COOKIE, set);
    }
    private(response)
}

fn header(server: &Server, cookie: &Cookie, secure: bool) -> Option<HeaderValue> {
    let left = cookie.ends.unix_seconds.saturating_sub(now().unix_seconds).max(0);
    cookie::set(&cookie.signed(&server.cookie_key), left, secure)
}

/// For nobody's cache.
fn private(mut response: Response<Body>) -> Response<Body> {
    response
        .headers_mut()
        .insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// The same as people type it.
pub(crate) const BARE_PATH: &str = "/ui";

/// Where they are.
pub(crate) const UI_PATH: &str = "/ui/";
