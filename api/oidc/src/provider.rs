//! A provider's metadata and signing keys (OpenID Connect Discovery 1.0), and verification of its ID tokens.

use serde::Deserialize;
use url::Url;

use crate::claims::Claims;
use crate::error::{IdTokenError, ProviderError, describe, shortened};
use crate::http::HttpClient;
use crate::keys::Keys;

/// A provider as it was at discovery.
pub struct Provider {
    pub(crate) http: HttpClient,
    pub(crate) metadata: Metadata,
    pub(crate) authorization_endpoint: Url,
    /// Sent for a client without a secret of its own.
    pub(crate) public_secret: Option<String>,
    keys: Keys,
}

/// With the endpoints of RFC 8414 and RFC 8628.
#[derive(Deserialize)]
pub(crate) struct Metadata {
    issuer: String,
    authorization_endpoint: String,
    jwks_uri: String,
    pub(crate) token_endpoint: Option<String>,
    pub(crate) device_authorization_endpoint: Option<String>,
    pub(crate) revocation_endpoint: Option<String>,
    pub(crate) scopes_supported: Option<Vec<String>>,
    pub(crate) token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl Provider {
    /// Sends this secret for a public client. Google issues one to desktop clients, and demands it.
    #[must_use]
    pub fn with_public_secret(mut self, secret: Option<String>) -> Provider {
        self.public_secret = secret;
        self
    }

    /// Fetches the metadata and keys of an issuer, trusting the CAs in the PEM text or else the system's.
    ///
    /// # Errors
    /// The provider is unreachable, or its metadata is invalid or names another issuer.
    pub async fn discover(issuer: &str, authority_pem: Option<&str>) -> Result<Provider, ProviderError> {
        let http = HttpClient::new(authority_pem).await?;
        let base = issuer.strip_suffix('/').unwrap_or(issuer);
        let url = Url::parse(&format!("{base}/.well-known/openid-configuration"));
        let url = url.map_err(|error| ProviderError::Unreachable {
            url: issuer.to_owned(),
            problem: describe(&error),
        })?;
        let metadata: Metadata = http.get(url.as_str()).await?;
        if metadata.issuer != issuer {
            let problem = format!("unexpected issuer {:?}, instead of {issuer:?}", metadata.issuer);
            return Err(ProviderError::Invalid(shortened(&problem)));
        }
        // Browsers are sent there.
        let authorization_endpoint = Url::parse(&metadata.authorization_endpoint).ok();
        let Some(authorization_endpoint) = authorization_endpoint.filter(|url| url.scheme() == "https") else {
            let problem = "authorization_endpoint is not an https URL";
            return Err(ProviderError::Invalid(problem.to_owned()));
        };
        Ok(Provider {
            keys: http.get(&metadata.jwks_uri).await?,
            public_secret: None,
            http,
            metadata,
            authorization_endpoint,
        })
    }

    /// Checks an ID token's signature, issuer and validity period, and that it is for one of the audiences.
    ///
    /// # Errors
    /// One of those checks fails.
    pub fn verify(&self, id_token: &str, audiences: &[&str]) -> Result<Claims, IdTokenError> {
        let claims = Claims::unverified(id_token).ok_or_else(|| IdTokenError::Malformed("invalid payload".into()))?;
        if claims.text("iss") != Some(&self.metadata.issuer) {
            return Err(IdTokenError::claim("iss", "must be the provider's issuerURL"));
        }
        self.keys.verify(id_token)?;
        claims.check(audiences)?;
        Ok(claims)
    }
}
