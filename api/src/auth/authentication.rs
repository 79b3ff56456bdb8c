//! Authenticates a request by client certificate, bearer token or cookie.

mod impersonation;
pub(crate) mod origin;

use std::sync::Arc;

use axum::http::{HeaderMap, Method, Uri};
use guideway_state::State;

use crate::auth::oidc::{bearer, revalidation};
use crate::context::Server;
use crate::http::clock::now;
use crate::http::metrics::AuthFailureKind;
use crate::request::caller::{Caller, Peer};

use self::origin::{CSRF_HEADER, Origin};
use crate::http::auth_failure::Refused;
use crate::request::cookie::{self, Cookie};
use crate::request::credential::{self, Credential};

/// Authenticates a request.
///
/// A client certificate takes precedence over a token, as in Kubernetes. A token takes precedence over a cookie,
/// because it is sent deliberately.
pub(crate) async fn authenticate(
    server: &Arc<Server>,
    peer: Option<&Peer>,
    (method, uri, headers): (&Method, &Uri, &HeaderMap),
) -> Result<Caller, Refused> {
    let mut state = server.cluster.watch().borrow().state.clone();
    let credential = match peer.and_then(|peer| peer.certificate.clone()) {
        Some(certificate) => Credential::Certificate(certificate),
        None => match Box::pin(bearer::authenticate(server, &state, headers)).await {
            Some(verified) => throttled(server, peer, || verified)?,
            None => by_token_or_cookie(server, peer, &state, headers)?,
        },
    };
    check_origin(&credential, method, Origin::of(uri, headers), headers)?;
    // Only a write waits for the provider.
    let check = credential
        .token()
        .and_then(|id| revalidation::start(server, &state, id));
    if let Some(check) = check.filter(|_| !method.is_safe()) {
        check.await.ok();
        state = server.cluster.watch().borrow().state.clone();
    }
    let user = credential.user(&state, now())?;
    let other = impersonation::requested_user(&state, &user, headers)?;
    Ok(Caller::signed_in(user, other, credential, peer))
}

/// Authenticates by bearer token only, which is required to start a cookie session.
pub(crate) fn by_token(server: &Server, peer: Option<&Peer>, headers: &HeaderMap) -> Result<Caller, Refused> {
    let state = server.cluster.watch().borrow().state.clone();
    let credential = throttled(server, peer, || match credential::bearer(&state, headers) {
        Some(presented) => validated(&state, presented?),
        None => Err(no_credentials()),
    })?;
    let user = credential.user(&state, now())?;
    Ok(Caller::signed_in(user, None, credential, peer))
}

/// Authenticates by a hand-off ticket from another node; `None` if the request has none.
pub(crate) fn by_ticket(server: &Server, peer: Option<&Peer>, headers: &HeaderMap) -> Option<Result<Caller, Refused>> {
    let presented = credential::ticket(headers)?;
    let state = server.cluster.watch().borrow().state.clone();
    Some(throttled(server, peer, || {
        let cookie = Cookie::from_ticket(&server.cookie_key, presented).ok_or_else(|| {
            let cause = "the hand-off ticket was not signed by a member of this cluster".to_owned();
            Refused::unauthorized(AuthFailureKind::Unknown, cause)
        })?;
        let credential = Credential::Cookie { cookie, secure: false };
        let user = credential.user(&state, now())?;
        Ok(Caller::signed_in(user, None, credential, peer))
    }))
}

/// Checks that a caller's credential is still valid, for long-running requests.
pub(crate) fn revalidate(state: &State, caller: &Caller) -> Result<(), Refused> {
    let Some(credential) = &caller.credential else {
        return Err(no_credentials());
    };
    let user = credential.user(state, now())?;
    match caller.impersonator {
        Some(_) => impersonation::check(state, &user, &caller.user),
        None => Ok(()),
    }
}

fn by_token_or_cookie(
    server: &Server,
    peer: Option<&Peer>,
    state: &State,
    headers: &HeaderMap,
) -> Result<Credential, Refused> {
    if let Some(presented) = credential::bearer(state, headers) {
        return throttled(server, peer, || validated(state, presented?));
    }
    let sent = cookie::sent(headers, peer.is_some_and(|peer| peer.tls));
    let (value, secure) = sent.ok_or_else(no_credentials)?;
    if let Some(peer) = peer {
        peer.connection.note_cookie();
    }
    throttled(server, peer, || match Cookie::verify(&server.cookie_key, value) {
        Some(cookie) => Ok(Credential::Cookie { cookie, secure }),
        None => Err(Refused::unauthorized(
            AuthFailureKind::Unknown,
            "the cookie was not signed by a member of this cluster".to_owned(),
        )),
    })
}

fn validated(state: &State, credential: Credential) -> Result<Credential, Refused> {
    credential.user(state, now())?;
    Ok(credential)
}

/// Applies the per-address throttle to failed attempts. Valid credentials always pass: they cannot be guessed, and many
/// users may share a proxy's address. A request without credentials is not an attempt, and a provider's outage is no failure of
/// the client.
pub(crate) fn throttled<T>(
    server: &Server,
    peer: Option<&Peer>,
    sign_in: impl FnOnce() -> Result<T, Refused>,
) -> Result<T, Refused> {
    let address = peer.map(|peer| peer.address.ip());
    sign_in().or_else(|refused| {
        if !matches!(refused.kind, AuthFailureKind::Nothing | AuthFailureKind::Provider) {
            server.login_throttle.check(address)?;
            server.login_throttle.failed(address);
        }
        Err(refused)
    })
}

/// CSRF protection: rejects cross-origin use of ambient credentials, and cookie-authenticated writes without the
/// dashboard's header.
fn check_origin(credential: &Credential, method: &Method, origin: Origin, headers: &HeaderMap) -> Result<(), Refused> {
    if !credential.is_ambient() {
        return Ok(());
    }
    if origin == Origin::Cross {
        return Err(Refused::foreign());
    }
    let by_cookie = matches!(credential, Credential::Cookie { .. });
    if !by_cookie || method.is_safe() || (origin == Origin::Same && origin::has_csrf_header(headers)) {
        return Ok(());
    }
    Err(Refused::cross_site(format!(
        "a write authenticated by cookie must send the header {CSRF_HEADER} from a page of this node; programs should use a \
         token"
    )))
}

fn no_credentials() -> Refused {
    Refused::unauthorized(
        AuthFailureKind::Nothing,
        "no client certificate, token or cookie".to_owned(),
    )
}
