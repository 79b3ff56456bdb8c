//! The grants that yield an ID token: authorization code with PKCE (RFC 7636), device (RFC 8628) and refresh.

use std::collections::BTreeMap;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use bytes::Bytes;
use hyper::Request;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use url::{Url, form_urlencoded};

use crate::claims::Claims;
use crate::error::{IdTokenError, ProviderError, shortened};
use crate::http::parse;
use crate::provider::Provider;

/// The default interval between polls of the device grant, and what `slow_down` adds (RFC 8628, 3.2 and 3.5).
const POLL_SECONDS: u32 = 5;
/// While the provider is unreachable, the interval doubles up to this.
const MAX_BACKOFF_SECONDS: u32 = 10;

/// The error codes that say nothing about a grant.
const TRANSIENT: [&str; 4] = [
    "server_error",
    "temporarily_unavailable",
    "slow_down",
    "too_many_requests",
];

/// The scope of a refresh token that outlives the user's session at the provider.
pub const OFFLINE_ACCESS: &str = "offline_access";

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
    redirect_uri: String,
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

#[derive(Deserialize)]
struct TokenResponse {
    id_token: Option<String>,
    refresh_token: Option<String>,
}

#[derive(Deserialize)]
struct DeviceResponse {
    device_code: String,
    user_code: String,
    /// Google has the other name.
    #[serde(alias = "verification_url")]
    verification_uri: String,
    expires_in: u32,
    interval: Option<u32>,
}

/// RFC 6749, section 5.2.
#[derive(Deserialize)]
struct ErrorResponse {
    error: String,
    error_description: Option<String>,
}

impl Authorization {
    /// Starts a request; `None` if `redirect_uri` is not a URL.
    pub fn new(redirect_uri: &str) -> Option<Authorization> {
        Url::parse(redirect_uri).ok()?;
        Some(Authorization {
            redirect_uri: redirect_uri.to_owned(),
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
        let mut scopes = self.metadata.scopes_supported.iter().flatten();
        scopes.any(|supported| supported == scope)
    }

    /// The URL at which the user signs in, with the provider's further parameters. An empty `prompt` removes the default one.
    pub fn authorization_url(
        &self,
        client_id: &str,
        request: &Authorization,
        scopes: &[String],
        parameters: &BTreeMap<String, String>,
    ) -> String {
        let mut url = self.authorization_endpoint.clone();
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", client_id),
            ("state", &request.state),
            ("code_challenge", &challenge(&request.verifier)),
            ("code_challenge_method", "S256"),
            ("redirect_uri", &request.redirect_uri),
            ("scope", &scope(scopes)),
            ("nonce", &request.nonce),
        ]);
        // OpenID Connect Core, section 11.
        if scopes.iter().any(|scope| scope == OFFLINE_ACCESS) && !parameters.contains_key("prompt") {
            url.query_pairs_mut().append_pair("prompt", "consent");
        }
        url.query_pairs_mut()
            .extend_pairs(parameters.iter().filter(|(_, value)| !value.is_empty()));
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
        let form = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("code_verifier", &request.verifier),
            ("redirect_uri", &request.redirect_uri),
        ];
        tokens(&self.post(self.token_endpoint()?, client, &form).await??)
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
        let url = self.metadata.device_authorization_endpoint.as_deref();
        let url = url.ok_or(ProviderError::Unsupported("device authorization"))?;
        let client = Client::public(client_id);
        // RFC 8628 has no PKCE, and a provider ignores unknown parameters. Keycloak demands it of a client that requires PKCE.
        let (verifier, scope) = (random(), scope(scopes));
        let form = [
            ("scope", &*scope),
            ("code_challenge", &challenge(&verifier)),
            ("code_challenge_method", "S256"),
        ];
        let device: DeviceResponse = parse(&self.post(url, client, &form).await??)?;
        prompt(&device.verification_uri, &device.user_code);
        let form = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
            ("device_code", &device.device_code),
            ("code_verifier", &verifier),
        ];
        let deadline = Instant::now() + Duration::from_secs(device.expires_in.into());
        let mut seconds = device.interval.unwrap_or(POLL_SECONDS).max(1);
        while Instant::now() < deadline {
            match self.post(self.token_endpoint()?, client, &form).await {
                Ok(Err(refusal)) if refusal.error == "authorization_pending" => {}
                Ok(Err(refusal)) if refusal.error == "slow_down" => seconds = seconds.saturating_add(POLL_SECONDS),
                Err(ProviderError::Unreachable { .. }) => {
                    seconds = seconds.saturating_mul(2).min(MAX_BACKOFF_SECONDS).max(seconds);
                }
                response => return tokens(&response??),
            }
            sleep(Duration::from_secs(seconds.into())).await;
        }
        Err(ProviderError::Refused("expired_token: the code has expired".to_owned()))
    }

    /// Redeems a public client's refresh token, which is kept unless the provider rotates it.
    ///
    /// # Errors
    /// The provider is unreachable or refuses, or returns no ID token.
    pub async fn refresh(&self, client_id: &str, refresh_token: &str) -> Result<Tokens, ProviderError> {
        let form = [("grant_type", "refresh_token"), ("refresh_token", refresh_token)];
        let mut tokens = tokens(
            &self
                .post(self.token_endpoint()?, Client::public(client_id), &form)
                .await??,
        )?;
        tokens.refresh_token.get_or_insert_with(|| refresh_token.to_owned());
        Ok(tokens)
    }

    /// Redeems any client's refresh token, to learn whether its user is still signed in. Returns the new ID token and refresh token, which a
    /// provider may both omit, or `None` if it refuses.
    ///
    /// # Errors
    /// The provider is unreachable, or reports a fault of its own.
    pub async fn revalidate(
        &self,
        client: Client<'_>,
        refresh_token: &str,
    ) -> Result<Option<(Option<String>, Option<String>)>, ProviderError> {
        let form = [("grant_type", "refresh_token"), ("refresh_token", refresh_token)];
        match self.post(self.token_endpoint()?, client, &form).await? {
            // Providers differ in the code and the HTTP status. Dex sends `invalid_request`, with 400 or 500.
            Err(refusal) if !TRANSIENT.contains(&refusal.error.as_str()) => Ok(None),
            response => parse(&response?).map(|tokens: TokenResponse| Some((tokens.id_token, tokens.refresh_token))),
        }
    }

    /// Revokes a public client's refresh token (RFC 7009).
    ///
    /// # Errors
    /// The provider is unreachable, refuses, or has no revocation endpoint.
    pub async fn revoke(&self, client_id: &str, refresh_token: &str) -> Result<(), ProviderError> {
        let url = self.metadata.revocation_endpoint.as_deref();
        let url = url.ok_or(ProviderError::Unsupported("revocation"))?;
        let form = [("token", refresh_token), ("token_type_hint", "refresh_token")];
        self.post(url, Client::public(client_id), &form).await??;
        Ok(())
    }

    fn token_endpoint(&self) -> Result<&str, ProviderError> {
        (self.metadata.token_endpoint.as_deref()).ok_or(ProviderError::Unsupported("token"))
    }

    /// Posts a form with the client's credentials (RFC 6749, 2.3.1). Returns the body of the response, or the provider's refusal.
    async fn post(
        &self,
        url: &str,
        client: Client<'_>,
        form: &[(&str, &str)],
    ) -> Result<Result<Bytes, ErrorResponse>, ProviderError> {
        let methods = self.metadata.token_endpoint_auth_methods_supported.as_ref();
        let has_basic = methods.is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic"));
        let mut request = Request::builder()
            .method("POST")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut form = form.to_vec();
        match client.secret.or(self.public_secret.as_deref()) {
            Some(secret) if has_basic => {
                let encode = |text: &str| String::from_iter(form_urlencoded::byte_serialize(text.as_bytes()));
                let credentials = BASE64_STANDARD.encode(format!("{}:{}", encode(client.id), encode(secret)));
                request = request.header(AUTHORIZATION, format!("Basic {credentials}"));
            }
            Some(secret) => form.extend([("client_id", client.id), ("client_secret", secret)]),
            None => form.push(("client_id", client.id)),
        }
        let body = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(form)
            .finish();
        let response = self.http.send(request, url, body).await?;
        match response.status() {
            hyper::StatusCode::OK => Ok(Ok(response.into_body())),
            // A gateway in front of the provider may send JSON too.
            status @ hyper::StatusCode::TOO_MANY_REQUESTS => Err(ProviderError::Unreachable {
                url: url.to_owned(),
                problem: format!("HTTP {status}"),
            }),
            status => parse(response.body())
                .map(Err)
                .map_err(|_| ProviderError::Invalid(format!("HTTP {status} at {url}"))),
        }
    }
}

impl Client<'_> {
    fn public(id: &str) -> Client<'_> {
        Client { id, secret: None }
    }
}

impl From<ErrorResponse> for ProviderError {
    fn from(response: ErrorResponse) -> ProviderError {
        let description = response.error_description.map(|text| format!(": {text}"));
        ProviderError::Refused(shortened(&(response.error + &description.unwrap_or_default())))
    }
}

fn random() -> String {
    let mut bytes = [0; 32];
    aws_lc_rs::rand::fill(&mut bytes).expect("the kernel has random numbers");
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

fn challenge(verifier: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier.as_bytes()))
}

fn scope(scopes: &[String]) -> String {
    scopes
        .iter()
        .fold("openid".to_owned(), |all, scope| format!("{all} {scope}"))
}

fn tokens(body: &[u8]) -> Result<Tokens, ProviderError> {
    let response: TokenResponse = parse(body)?;
    Ok(Tokens {
        id_token: (response.id_token).ok_or_else(|| ProviderError::Invalid("it has no ID token".to_owned()))?,
        refresh_token: response.refresh_token,
    })
}
