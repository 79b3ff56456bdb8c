//! Ties credentials to the OIDCProvider that vouched for them, so that they end when it changes.

use guideway_resources::resource::{ApiToken, OidcProvider};
use guideway_resources::{Kind, Object};
use guideway_state::State;

use crate::http::auth_failure::Refused;
use crate::http::metrics::AuthFailureKind;

/// The annotation of a dashboard session's ApiToken that holds the provider's [`version`].
pub(crate) const VERSION_ANNOTATION: &str = "guideway.dev/oidc-provider-version";

/// The annotation with the Unix time at which a session is next checked with its provider.
pub(crate) const CHECK_ANNOTATION: &str = "guideway.dev/oidc-next-check";

/// The annotation with the Unix time at which a session ends unless its provider has confirmed it again.
pub(crate) const CONFIRM_BY_ANNOTATION: &str = "guideway.dev/oidc-confirm-by";

/// Every OIDCProvider, by name.
pub(crate) fn providers(state: &State) -> impl Iterator<Item = &OidcProvider> {
    let objects = state.list(Kind::OidcProvider, None, None);
    objects.filter_map(|object| match object {
        Object::OidcProvider(provider) => Some(&**provider),
        _ => None,
    })
}

/// Identifies a provider and its spec.
pub(crate) fn version(provider: &OidcProvider) -> String {
    format!("{}/{}", provider.metadata.uid.0, provider.metadata.generation)
}

/// The provider that has this [`version`].
pub(crate) fn current<'a>(state: &'a State, wanted: &str) -> Result<&'a OidcProvider, Refused> {
    let found = providers(state).find(|provider| version(provider) == wanted);
    found.ok_or_else(|| {
        let cause = "the OIDCProvider has been changed or deleted since the sign-in";
        Refused::unauthorized(AuthFailureKind::Expired, cause.to_owned())
    })
}

/// The provider's [`version`], if the token is a dashboard session.
pub(crate) fn session_version(token: &ApiToken) -> Option<&str> {
    token.metadata.annotations.get(VERSION_ANNOTATION).map(String::as_str)
}
