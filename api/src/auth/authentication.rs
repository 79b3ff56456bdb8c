//! Authenticates a request by client certificate, bearer token or cookie.

mod impersonation;
pub(crate) mod origin;

use axum::http::{HeaderMap, Method, Uri};
use guideway_model::State;

use crate::context::Server;
use crate::http::clock::now;
use crate::http::metrics::AuthFailureKind;
use crate::request::caller::{Caller, Peer};

use self::origin::{Origin, PAGE};
use crate::http::auth_failure::Refused;
use crate::request::cookie::{self, Cookie};
use crate::request::credential::{self, Credential};

/// Who sends a request with this head through a connection of this peer.
///
/// A certificate goes before a token, as in Kubernetes: who has proved to hold a key needs nothing more. A token goes
/// before a cookie: it is shown on purpose.
pub(crate) fn sign_in(
    server: &Server,
    peer: Option<&Peer>,
    (method, uri, headers): (&Method, &Uri, &HeaderMap),
) -> Result<Caller, Refused> {
    let state = server.cluster.watch().borrow().state.clone();
    let credential = match peer.and_then(|peer| peer.certificate.clone()) {
        Some(certificate) => Credential::Certificate(certificate),
        None => by_token_or_cookie(server, peer, &state, headers)?,
    };
    check_origin(&credential, method, Origin::of(uri, headers), headers)?;
    let user = credential.user(&state, now())?;
    let other = impersonation::wanted(&state, &user, headers)?;
    Ok(Caller::signed_in(user, other, credential, peer))
}

/// Who shows a token, whatever else there is: only that starts a cookie.
pub(crate) fn by_token(server: &Server, peer: Option<&Peer>, headers: &HeaderMap) -> Result<Caller, Refused> {
    let state = server.cluster.watch().borrow().state.clone();
    let credential = limited(server, peer, || match credential::bearer(&state, headers) {
        Some(shown) => confirmed(&state, shown?),
        None => Err(nothing()),
    })?;
    let user = credential.user(&state, now())?;
    Ok(Caller::signed_in(user, None, credential, peer))
}

/// Who shows a pass instead of a token, at a node where they have no cookie yet; `None` if none is shown.
pub(crate) fn by_pass(server: &Server, peer: Option<&Peer>, headers: &HeaderMap) -> Option<Result<Caller, Refused>> {
    let shown = credential::pass(headers)?;
    let state = server.cluster.watch().borrow().state.clone();
    Some(limited(server, peer, || {
        let cookie = Cookie::of_pass(&server.cookie_key, shown).ok_or_else(|| {
            let why = "the hand-off ticket was not signed by a member of this cluster".to_owned();
            Refused::unauthorized(AuthFailureKind::Unknown, why)
        })?;
        let credential = Credential::Cookie { cookie, secure: false };
        let user = credential.user(&state, now())?;
        Ok(Caller::signed_in(user, None, credential, peer))
    }))
}

/// Whether a caller would still be signed in, now and in this state: for what goes on after its request was judged.
pub(crate) fn confirm(state: &State, caller: &Caller) -> Result<(), Refused> {
    let Some(credential) = &caller.credential else {
        return Err(nothing());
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
    if let Some(shown) = credential::bearer(state, headers) {
        return limited(server, peer, || confirmed(state, shown?));
    }
    let sent = cookie::sent(headers, peer.is_some_and(|peer| peer.tls));
    let (value, secure) = sent.ok_or_else(nothing)?;
    if let Some(peer) = peer {
        peer.connection.note_cookie();
    }
    limited(server, peer, || match Cookie::verify(&server.cookie_key, value) {
        Some(cookie) => Ok(Credential::Cookie { cookie, secure }),
        None => Err(Refused::unauthorized(
            AuthFailureKind::Unknown,
            "the cookie was not signed by a member of this cluster".to_owned(),
        )),
    })
}

fn confirmed(state: &State, credential: Credential) -> Result<Credential, Refused> {
    credential.user(state, now())?;
    Ok(credential)
}

/// Counts a failure for the address, and says that there were too many. What is right is let in all the same: none of it can be
/// guessed, and at one address there are many people behind a proxy. Who shows nothing has tried nothing.
fn limited<T>(
    server: &Server,
    peer: Option<&Peer>,
    sign_in: impl FnOnce() -> Result<T, Refused>,
) -> Result<T, Refused> {
    let address = peer.map(|peer| peer.address.ip());
    sign_in().or_else(|refused| {
        if refused.fault != AuthFailureKind::Nothing {
            server.sign_ins.check(address)?;
            server.sign_ins.failed(address);
        }
        Err(refused)
    })
}

/// What a browser adds by itself opens nothing to other pages than ours, and a cookie alone changes nothing.
fn check_origin(credential: &Credential, method: &Method, origin: Origin, headers: &HeaderMap) -> Result<(), Refused> {
    if !credential.is_ambient() {
        return Ok(());
    }
    if origin == Origin::Foreign {
        return Err(Refused::foreign());
    }
    let by_cookie = matches!(credential, Credential::Cookie { .. });
    if !by_cookie || method.is_safe() || (origin == Origin::Own && origin::is_from_page(headers)) {
        return Ok(());
    }
    Err(Refused::cross_site(format!(
        "a write authenticated by cookie must send the header {PAGE} from a page of this node; programs should use a \
         token"
    )))
}

fn nothing() -> Refused {
    Refused::unauthorized(
        AuthFailureKind::Nothing,
        "no client certificate, token or cookie".to_owned(),
    )
}
