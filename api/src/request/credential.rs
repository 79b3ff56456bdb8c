//! Credentials: client certificates, API tokens, ID tokens and dashboard cookies.

use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use guideway_identity::{ApiToken, Digest, UserIdentity};
use guideway_resources::meta::{Timestamp, Uid};
use guideway_resources::{Kind, Object, ObjectKey, resource};
use guideway_state::State;
use guideway_state::rbac::User;

use super::cookie::Cookie;
use super::oidc;
use crate::http::auth_failure::Refused;
use crate::http::metrics::AuthFailureKind;

/// A verified credential. [`Credential::user`] checks that it is still valid.
#[derive(Clone, Debug)]
pub(crate) enum Credential {
    /// A client certificate, verified against the cluster CA in the handshake.
    Certificate(UserIdentity),
    /// A bearer token whose secret matched.
    Token {
        id: String,
        /// UID of the `ApiToken` object.
        uid: Uid,
    },
    /// An ID token whose signature and claims were verified.
    IdToken {
        /// The [`oidc::version`] of the provider whose rules it met.
        provider_version: String,
        user: User,
        expires: Timestamp,
    },
    /// A cookie that a member has signed.
    Cookie {
        cookie: Cookie,
        /// Whether the cookie has the `Secure` attribute.
        secure: bool,
    },
}

impl Credential {
    /// The user that the credential authenticates in this state at `now`.
    ///
    /// # Errors
    /// The credential has expired or its token was revoked.
    pub(crate) fn user(&self, state: &State, now: Timestamp) -> Result<User, Refused> {
        match self {
            // A connection may outlive the certificate that it was made with.
            Credential::Certificate(certificate) if now > expiry_of(certificate) => Err(Refused::unauthorized(
                AuthFailureKind::Certificate,
                format!(
                    "the certificate of {:?} has expired on an open connection",
                    certificate.user
                ),
            )),
            Credential::Certificate(certificate) => {
                Ok(User::authenticated(&certificate.user, certificate.groups.clone()))
            }
            Credential::Token { id, uid } => match record(state, id) {
                Some(token) if token.metadata.uid == *uid => user_of(state, token, now),
                _ => Err(unknown(id, "it has been revoked")),
            },
            Credential::IdToken { user, expires, .. } if now >= *expires => Err(Refused::unauthorized(
                AuthFailureKind::Expired,
                format!("the ID token of {:?} expired at {expires}", user.name),
            )),
            Credential::IdToken {
                provider_version, user, ..
            } => oidc::current(state, provider_version).map(|_| user.clone()),
            Credential::Cookie { cookie, .. } => match record(state, &cookie.token) {
                None => Err(unknown(
                    &cookie.token,
                    "it has been revoked, which also invalidates its cookies",
                )),
                // Not `!=`, because this node may lag behind the one that issued the cookie. A session that is checked with its provider
                // changes with each check, and its sign-out deletes it.
                Some(token)
                    if token.metadata.resource_version > cookie.version
                        && !token.metadata.annotations.contains_key(oidc::CHECK_ANNOTATION) =>
                {
                    Err(Refused::unauthorized(
                        AuthFailureKind::Expired,
                        format!(
                            "a cookie of token {} was signed out, or the token changed",
                            cookie.token
                        ),
                    ))
                }
                Some(_) if now >= cookie.expires => Err(Refused::unauthorized(
                    AuthFailureKind::Expired,
                    format!("a cookie of token {} expired at {}", cookie.token, cookie.expires),
                )),
                Some(token) => user_of(state, token, now),
            },
        }
    }

    /// The expiry time.
    pub(crate) fn expires(&self, state: &State) -> Option<Timestamp> {
        match self {
            Credential::Certificate(certificate) => Some(expiry_of(certificate)),
            Credential::Token { id, .. } => Some(record(state, id)?.spec.expiration_timestamp),
            Credential::IdToken { expires, .. } => Some(*expires),
            Credential::Cookie { cookie, .. } => Some(cookie.expires),
        }
    }

    /// ID of the underlying token.
    pub(crate) fn token(&self) -> Option<&str> {
        match self {
            Credential::Certificate(_) | Credential::IdToken { .. } => None,
            Credential::Token { id, .. } => Some(id),
            Credential::Cookie { cookie, .. } => Some(&cookie.token),
        }
    }

    /// Whether browsers attach the credential automatically, regardless of the requesting page.
    pub(crate) fn is_ambient(&self) -> bool {
        match self {
            Credential::Certificate(_) | Credential::Cookie { .. } => true,
            Credential::Token { .. } | Credential::IdToken { .. } => false,
        }
    }
}

/// The hand-off ticket in the `Authorization` header, if any.
pub(crate) fn ticket(headers: &HeaderMap) -> Option<&str> {
    let (scheme, ticket) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("guideway-pass").then_some(ticket.trim())
}

/// The bearer token in the `Authorization` header, if any.
pub(crate) fn bearer_text(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token.trim())
}

/// Verifies the bearer token in the `Authorization` header; `None` without that header.
pub(crate) fn bearer(state: &State, headers: &HeaderMap) -> Option<Result<Credential, Refused>> {
    headers.get(AUTHORIZATION)?;
    let token = bearer_text(headers).and_then(|token| ApiToken::parse(token).ok());
    let Some(token) = token else {
        return Some(Err(Refused::unauthorized(
            AuthFailureKind::Malformed,
            "the Authorization header contains no API token".to_owned(),
        )));
    };
    let Some(found) = record(state, token.id()) else {
        return Some(Err(unknown(token.id(), "unknown token ID")));
    };
    let stored: Result<Digest, _> = found.spec.secret_hash.parse();
    if !stored.is_ok_and(|stored| stored.matches(&token.digest())) {
        return Some(Err(unknown(token.id(), "the secret is wrong")));
    }
    Some(Ok(Credential::Token {
        id: token.id().to_owned(),
        uid: found.metadata.uid.clone(),
    }))
}

/// Looks up a token's `ApiToken` object.
pub(crate) fn record<'a>(state: &'a State, id: &str) -> Option<&'a resource::ApiToken> {
    let key = ObjectKey {
        kind: Kind::ApiToken,
        namespace: String::new(),
        name: id.to_owned(),
    };
    match state.get(&key) {
        Some(Object::ApiToken(token)) => Some(token),
        _ => None,
    }
}

fn user_of(state: &State, token: &resource::ApiToken, now: Timestamp) -> Result<User, Refused> {
    if let Some(version) = oidc::session_version(token) {
        oidc::current(state, version)?;
    }
    let confirm_by = token.metadata.annotations.get(oidc::CONFIRM_BY_ANNOTATION);
    let confirm_by = confirm_by.and_then(|time| {
        Some(Timestamp {
            unix_seconds: time.parse().ok()?,
        })
    });
    let end = confirm_by.into_iter().fold(token.spec.expiration_timestamp, Ord::min);
    if now >= end {
        return Err(Refused::unauthorized(
            AuthFailureKind::Expired,
            format!(
                "token {} of {:?} expired at {end}",
                token.metadata.name, token.spec.user
            ),
        ));
    }
    Ok(User::authenticated(&token.spec.user, token.spec.groups.clone()))
}

fn expiry_of(certificate: &UserIdentity) -> Timestamp {
    Timestamp {
        unix_seconds: i64::try_from(certificate.not_after.as_secs()).unwrap_or(i64::MAX),
    }
}

fn unknown(id: &str, reason: &str) -> Refused {
    Refused::unauthorized(AuthFailureKind::Unknown, format!("token {id}: {reason}"))
}
