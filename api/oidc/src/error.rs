//! Failures of requests to a provider, and of ID tokens.

/// Why a request to a provider failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProviderError {
    /// There was no response.
    #[error("request to {url} failed: {problem}")]
    Unreachable {
        /// The request URL.
        url: String,
        /// The chain of causes.
        problem: String,
    },
    /// The response violates the protocol.
    #[error("the provider's response is invalid: {0}")]
    Invalid(String),
    /// An OAuth error response (RFC 6749, section 5.2).
    #[error("the provider refused: {0}")]
    Refused(String),
    /// The provider's metadata lacks an endpoint.
    #[error("the provider has no {0} endpoint")]
    Unsupported(&'static str),
    /// The configured CA bundle cannot be used.
    #[error("the provider's certificateAuthority {0}")]
    Authority(String),
}

/// Why an ID token is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdTokenError {
    /// It is not a JWT with the claims of an ID token.
    #[error("the ID token is malformed: {0}")]
    Malformed(String),
    /// No known key made its signature. The provider may have rotated its keys.
    #[error("the ID token is not signed by a key of the provider")]
    UnknownKey,
    /// It is unsigned, or signed with a shared secret.
    #[error("the ID token is not signed with a supported public-key algorithm")]
    Algorithm,
    /// `exp` has passed.
    #[error("the ID token has expired")]
    Expired,
    /// A claim has an unacceptable value.
    #[error("claim {claim:?} of the ID token {rule}")]
    Claim {
        /// The claim's name.
        claim: String,
        /// The rule that it breaks.
        rule: String,
    },
}

impl IdTokenError {
    pub(crate) fn claim(claim: &str, rule: impl Into<String>) -> IdTokenError {
        IdTokenError::Claim {
            claim: claim.to_owned(),
            rule: rule.into(),
        }
    }
}

/// An error with its causes, cut to a length that a log line can take: they may quote a token or a response.
pub(crate) fn describe(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text += &format!(": {cause}");
        source = cause.source();
    }
    shortened(&text)
}

pub(crate) fn shortened(text: &str) -> String {
    text.chars().take(300).collect()
}
