//! Authenticates ID tokens that are sent as bearer tokens.

use axum::http::HeaderMap;
use guideway_oidc::{Claims, IdTokenError, ProviderError};
use guideway_resources::resource::OidcProvider;
use guideway_state::State;
use guideway_state::rbac::User;

use crate::context::Server;
use crate::http::auth_failure::Refused;
use crate::http::metrics::AuthFailureKind;
use crate::http::status::Status;
use crate::request::credential::{self, Credential};
use crate::request::oidc;

/// Verifies the ID token in `Authorization`; `None` if that holds no JWT.
pub(crate) async fn authenticate(
    server: &Server,
    state: &State,
    headers: &HeaderMap,
) -> Option<Result<Credential, Refused>> {
    let token = credential::bearer_text(headers)?;
    let unverified = Claims::unverified(token)?;
    let issuer = unverified.text("iss").unwrap_or_default();
    let matching = oidc::providers(state).filter(|provider| provider.spec.issuer_url == issuer);
    let matching: Vec<&OidcProvider> = matching.collect();
    let mut first_refusal = None;
    for provider in matching {
        match authenticate_with(server, state, provider, token).await {
            Ok(credential) => return Some(Ok(credential)),
            Err(refused) => first_refusal = first_refusal.or(Some(refused)),
        }
    }
    Some(Err(first_refusal.unwrap_or_else(|| {
        let issuer: String = issuer.chars().take(200).collect();
        let cause = format!("no OIDCProvider has the ID token's issuer {issuer:?}");
        Refused::unauthorized(AuthFailureKind::Unknown, cause)
    })))
}

async fn authenticate_with(
    server: &Server,
    state: &State,
    provider: &OidcProvider,
    token: &str,
) -> Result<Credential, Refused> {
    let audiences: Vec<&str> = provider.audiences().collect();
    let claims = verify(server, state, provider, token, &audiences).await?;
    let identity = claims.identity(provider).map_err(|error| rejected(provider, &error))?;
    Ok(Credential::IdToken {
        provider_version: oidc::version(provider),
        user: User::authenticated(identity.user, identity.groups),
        expires: claims.expires(),
    })
}

/// Verifies an ID token. An unknown key makes the node fetch the keys again, because the provider may have rotated them.
pub(super) async fn verify(
    server: &Server,
    state: &State,
    provider: &OidcProvider,
    token: &str,
    audiences: &[&str],
) -> Result<Claims, Refused> {
    let cache = server.oidc_providers.cache(state, provider);
    let cached = cache.get().await.map_err(|error| unavailable(provider, &error))?;
    let verified = match cached.verify(token, audiences) {
        Err(IdTokenError::UnknownKey) => {
            let fresh = cache.refresh().await.map_err(|error| unavailable(provider, &error))?;
            fresh.verify(token, audiences)
        }
        other => other,
    };
    verified.map_err(|error| rejected(provider, &error))
}

pub(super) fn rejected(provider: &OidcProvider, error: &IdTokenError) -> Refused {
    let kind = match error {
        IdTokenError::Expired => AuthFailureKind::Expired,
        IdTokenError::Malformed(_) => AuthFailureKind::Malformed,
        IdTokenError::UnknownKey | IdTokenError::Algorithm | IdTokenError::Claim { .. } => AuthFailureKind::Unknown,
    };
    Refused::unauthorized(kind, format!("OIDCProvider {:?}: {error}", provider.metadata.name))
}

/// 503, so that a client keeps its token and tries again.
pub(super) fn unavailable(provider: &OidcProvider, problem: &ProviderError) -> Refused {
    let cause = format!("OIDCProvider {:?} is unavailable: {problem}", provider.metadata.name);
    Refused {
        kind: AuthFailureKind::Provider,
        status: Status::unavailable(format!("{cause}; API tokens and client certificates still work")),
        cause,
    }
}
