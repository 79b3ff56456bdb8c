//! A provider's metadata and signing keys (OpenID Connect Discovery 1.0), and verification of its ID tokens.

use openidconnect::core::{
    CoreAuthDisplay, CoreClaimName, CoreClaimType, CoreClientAuthMethod, CoreGrantType, CoreIdToken,
    CoreIdTokenVerifier, CoreJsonWebKey, CoreJweContentEncryptionAlgorithm, CoreJweKeyManagementAlgorithm,
    CoreJwsSigningAlgorithm as Algorithm, CoreResponseMode, CoreResponseType, CoreSubjectIdentifierType,
};
use openidconnect::{
    AdditionalProviderMetadata, ClaimsVerificationError, ClientId, DeviceAuthorizationUrl, DiscoveryError, IssuerUrl,
    Nonce, ProviderMetadata, RevocationUrl, SignatureVerificationError,
};
use serde::{Deserialize, Serialize};

use crate::claims::Claims;
use crate::error::{IdTokenError, ProviderError, describe};
use crate::http::HttpClient;

/// The public-key algorithms that `openidconnect` implements.
const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RsaSsaPkcs1V15Sha256,
    Algorithm::RsaSsaPkcs1V15Sha384,
    Algorithm::RsaSsaPkcs1V15Sha512,
    Algorithm::RsaSsaPssSha256,
    Algorithm::RsaSsaPssSha384,
    Algorithm::RsaSsaPssSha512,
    Algorithm::EcdsaP256Sha256,
    Algorithm::EcdsaP384Sha384,
    Algorithm::EdDsa,
];

/// A provider as it was at discovery.
pub struct Provider {
    pub(crate) http: HttpClient,
    pub(crate) metadata: Metadata,
}

/// Metadata from RFC 8414 and RFC 8628.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct OAuthEndpoints {
    pub(crate) device_authorization_endpoint: Option<DeviceAuthorizationUrl>,
    pub(crate) revocation_endpoint: Option<RevocationUrl>,
}

impl AdditionalProviderMetadata for OAuthEndpoints {}

pub(crate) type Metadata = ProviderMetadata<
    OAuthEndpoints,
    CoreAuthDisplay,
    CoreClientAuthMethod,
    CoreClaimName,
    CoreClaimType,
    CoreGrantType,
    CoreJweContentEncryptionAlgorithm,
    CoreJweKeyManagementAlgorithm,
    CoreJsonWebKey,
    CoreResponseMode,
    CoreResponseType,
    CoreSubjectIdentifierType,
>;

impl Provider {
    /// Fetches the metadata and keys of an issuer, trusting the CAs in the PEM text or else the system's.
    ///
    /// # Errors
    /// The provider is unreachable, or its metadata is invalid or names another issuer.
    pub async fn discover(issuer: &str, authority_pem: Option<&str>) -> Result<Provider, ProviderError> {
        let http = HttpClient::new(authority_pem)?;
        let url = IssuerUrl::new(issuer.to_owned()).map_err(|error| ProviderError::Unreachable {
            url: issuer.to_owned(),
            problem: describe(&error),
        })?;
        let metadata = Metadata::discover_async(url, &http).await;
        let metadata = metadata.map_err(|error| match error {
            DiscoveryError::Request(error) => error,
            other => ProviderError::Invalid(describe(&other)),
        })?;
        // Browsers are sent there.
        if metadata.authorization_endpoint().url().scheme() != "https" {
            let problem = "authorization_endpoint is not an https URL";
            return Err(ProviderError::Invalid(problem.to_owned()));
        }
        Ok(Provider { http, metadata })
    }

    /// Checks an ID token's signature, issuer and validity period, and that it is for one of the audiences.
    ///
    /// # Errors
    /// One of those checks fails.
    pub fn verify(&self, id_token: &str, audiences: &[&str]) -> Result<Claims, IdTokenError> {
        let token = id_token.parse::<CoreIdToken>();
        let token = token.map_err(|error| IdTokenError::Malformed(describe(&error)))?;
        let (issuer, keys) = (self.metadata.issuer().clone(), self.metadata.jwks().clone());
        // The library knows one audience, and kube-apiserver's rule takes several.
        let verifier = CoreIdTokenVerifier::new_public_client(ClientId::new(String::new()), issuer, keys)
            .require_audience_match(false)
            .set_allowed_algs(ALGORITHMS);
        let verified = token.claims(&verifier, any_nonce).map_err(rejection)?;
        if !verified.audiences().iter().any(|own| audiences.contains(&own.as_str())) {
            let rule = format!("must contain one of the audiences {}", audiences.join(", "));
            return Err(IdTokenError::claim("aud", rule));
        }
        let claims = Claims::unverified(id_token).ok_or_else(|| IdTokenError::Malformed("invalid payload".into()))?;
        claims.check_not_before()?;
        Ok(claims)
    }
}

/// A bearer token belongs to no request of ours. [`crate::Authorization::check_nonce`] checks those that do.
fn any_nonce(_nonce: Option<&Nonce>) -> Result<(), String> {
    Ok(())
}

fn rejection(error: ClaimsVerificationError) -> IdTokenError {
    match error {
        ClaimsVerificationError::Expired(_) => IdTokenError::Expired,
        ClaimsVerificationError::InvalidIssuer(_) => IdTokenError::claim("iss", "must be the provider's issuerURL"),
        ClaimsVerificationError::SignatureVerification(
            SignatureVerificationError::NoMatchingKey | SignatureVerificationError::CryptoError(_),
        ) => IdTokenError::UnknownKey,
        ClaimsVerificationError::SignatureVerification(
            SignatureVerificationError::NoSignature
            | SignatureVerificationError::DisallowedAlg(_)
            | SignatureVerificationError::UnsupportedAlg(_),
        ) => IdTokenError::Algorithm,
        other => IdTokenError::Malformed(describe(&other)),
    }
}
