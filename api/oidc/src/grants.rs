//! The grants that yield an ID token: authorization code with PKCE (RFC 7636), device (RFC 8628) and refresh.

use openidconnect::core::{
    CoreAuthenticationFlow, CoreClient, CoreClientAuthMethod, CoreDeviceAuthorizationResponse, CoreRevocableToken,
    CoreTokenResponse,
};
use openidconnect::{
    AuthType, AuthorizationCode, ClientId, ClientSecret, CsrfToken, EndpointMaybeSet, EndpointNotSet, EndpointSet,
    ErrorResponse, Nonce, OAuth2TokenResponse, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RefreshToken,
    RequestTokenError, Scope, TokenResponse,
};
use serde::{Deserialize, Serialize};

use crate::claims::Claims;
use crate::error::{IdTokenError, ProviderError, describe};
use crate::provider::Provider;

/// A client that is registered at a provider.
#[derive(Clone, Copy)]
pub struct Client<'a> {
    /// The client ID.
    pub id: &'a str,
    /// `None` for a public client.
    pub secret: Option<&'a str>,
}

/// The random values of one authorization request, which the client keeps until the response.
#[derive(Serialize, Deserialize)]
pub struct Authorization {
    redirect_uri: RedirectUrl,
    state: String,
    nonce: String,
    verifier: String,
}

/// A token response. The ID token is not yet verified.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Tokens {
    /// The ID token.
    pub id_token: String,
    /// The refresh token, if the provider issued one.
    pub refresh_token: Option<String>,
}

type DiscoveredClient =
    CoreClient<EndpointSet, EndpointNotSet, EndpointNotSet, EndpointNotSet, EndpointMaybeSet, EndpointMaybeSet>;

impl Authorization {
    /// Starts a request; `None` if `redirect_uri` is not a URL.
    pub fn new(redirect_uri: &str) -> Option<Authorization> {
        let random = || CsrfToken::new_random_len(32).into_secret();
        Some(Authorization {
            redirect_uri: RedirectUrl::new(redirect_uri.to_owned()).ok()?,
            state: random(),
            nonce: random(),
            verifier: random(),
        })
    }

    /// The `state` parameter, which the response must repeat.
    pub fn state(&self) -> &str {
        &self.state
    }

    /// Checks that an ID token was issued for this request.
    ///
    /// # Errors
    /// Its nonce differs.
    pub fn check_nonce(&self, claims: &Claims) -> Result<(), IdTokenError> {
        if claims.text("nonce") == Some(self.nonce.as_str()) {
            return Ok(());
        }
        Err(IdTokenError::claim("nonce", "must be that of the sign-in request"))
    }
}

impl Provider {
    /// Whether the provider's metadata lists a scope.
    pub fn supports_scope(&self, scope: &str) -> bool {
        let mut scopes = self.metadata.scopes_supported().into_iter().flatten();
        scopes.any(|supported| supported.as_str() == scope)
    }

    /// The URL at which the user signs in. The scope `openid` is implied.
    pub fn authorization_url(&self, client_id: &str, request: &Authorization, scopes: &[String]) -> String {
        let client = self.public_client(client_id);
        let client = client.set_redirect_uri(request.redirect_uri.clone());
        let (state, nonce) = (CsrfToken::new(request.state.clone()), Nonce::new(request.nonce.clone()));
        let verifier = PkceCodeVerifier::new(request.verifier.clone());
        let (url, _state, _nonce) = client
            .authorize_url(CoreAuthenticationFlow::AuthorizationCode, move || state, move || nonce)
            .add_scopes(scopes.iter().cloned().map(Scope::new))
            .set_pkce_challenge(PkceCodeChallenge::from_code_verifier_sha256(&verifier))
            .url();
        url.into()
    }

    /// Redeems an authorization code.
    ///
    /// # Errors
    /// The provider is unreachable or refuses, as it does for a code that was used before.
    pub async fn exchange_code(
        &self,
        client: Client<'_>,
        request: &Authorization,
        code: &str,
    ) -> Result<Tokens, ProviderError> {
        let client = self.client(client).set_redirect_uri(request.redirect_uri.clone());
        let exchange = client.exchange_code(AuthorizationCode::new(code.to_owned()));
        let exchange = exchange.map_err(|_| ProviderError::Unsupported("token"))?;
        let exchange = exchange.set_pkce_verifier(PkceCodeVerifier::new(request.verifier.clone()));
        tokens(&exchange.request_async(&self.http).await.map_err(failure)?)
    }

    /// Runs the device grant for a public client. `prompt` gets the URL to open and the code to enter there.
    ///
    /// # Errors
    /// The provider is unreachable or lacks the grant, the user declined, or the code expired.
    pub async fn authorize_device(
        &self,
        client_id: &str,
        scopes: &[String],
        prompt: impl FnOnce(&str, &str),
    ) -> Result<Tokens, ProviderError> {
        let endpoints = self.metadata.additional_metadata();
        let url = endpoints.device_authorization_endpoint.clone();
        let url = url.ok_or(ProviderError::Unsupported("device authorization"))?;
        let client = self.public_client(client_id).set_device_authorization_url(url);
        let request = client.exchange_device_code();
        let request = request.add_scopes(scopes.iter().cloned().map(Scope::new));
        let device: CoreDeviceAuthorizationResponse = request.request_async(&self.http).await.map_err(failure)?;
        prompt(device.verification_uri().as_str(), device.user_code().secret());
        let poll = client.exchange_device_access_token(&device);
        let poll = poll.map_err(|_| ProviderError::Unsupported("token"))?;
        let response = poll.request_async(&self.http, tokio::time::sleep, None).await;
        tokens(&response.map_err(failure)?)
    }

    /// Redeems a public client's refresh token, which is kept unless the provider rotates it.
    ///
    /// # Errors
    /// The provider is unreachable or refuses, or returns no ID token.
    pub async fn refresh(&self, client_id: &str, refresh_token: &str) -> Result<Tokens, ProviderError> {
        let client = self.public_client(client_id);
        let token = RefreshToken::new(refresh_token.to_owned());
        let request = client.exchange_refresh_token(&token);
        let request = request.map_err(|_| ProviderError::Unsupported("token"))?;
        let mut tokens = tokens(&request.request_async(&self.http).await.map_err(failure)?)?;
        tokens.refresh_token.get_or_insert_with(|| refresh_token.to_owned());
        Ok(tokens)
    }

    /// Revokes a public client's refresh token (RFC 7009).
    ///
    /// # Errors
    /// The provider is unreachable, refuses, or has no revocation endpoint.
    pub async fn revoke(&self, client_id: &str, refresh_token: &str) -> Result<(), ProviderError> {
        let unsupported = || ProviderError::Unsupported("revocation");
        let url = self.metadata.additional_metadata().revocation_endpoint.clone();
        let client = self.public_client(client_id);
        let client = client.set_revocation_url(url.ok_or_else(unsupported)?);
        let token = CoreRevocableToken::RefreshToken(RefreshToken::new(refresh_token.to_owned()));
        let request = client.revoke_token(token).map_err(|_| unsupported())?;
        request.request_async(&self.http).await.map_err(failure)
    }

    fn public_client(&self, id: &str) -> DiscoveredClient {
        self.client(Client { id, secret: None })
    }

    fn client(&self, client: Client<'_>) -> DiscoveredClient {
        let secret = client.secret.map(|secret| ClientSecret::new(secret.to_owned()));
        let methods = self.metadata.token_endpoint_auth_methods_supported();
        let method = match methods {
            Some(methods) if !methods.contains(&CoreClientAuthMethod::ClientSecretBasic) => AuthType::RequestBody,
            _ => AuthType::BasicAuth,
        };
        CoreClient::from_provider_metadata(self.metadata.clone(), ClientId::new(client.id.to_owned()), secret)
            .set_auth_type(method)
    }
}

fn tokens(response: &CoreTokenResponse) -> Result<Tokens, ProviderError> {
    let id_token = response.id_token();
    let id_token = id_token.ok_or_else(|| ProviderError::Invalid("it has no ID token".to_owned()))?;
    Ok(Tokens {
        id_token: id_token.to_string(),
        refresh_token: response.refresh_token().map(|token| token.secret().clone()),
    })
}

fn failure<T: ErrorResponse + 'static>(error: RequestTokenError<ProviderError, T>) -> ProviderError {
    match error {
        RequestTokenError::Request(error) => error,
        RequestTokenError::ServerResponse(response) => {
            ProviderError::Refused(response.to_string().chars().take(300).collect())
        }
        other => ProviderError::Invalid(describe(&other)),
    }
}
