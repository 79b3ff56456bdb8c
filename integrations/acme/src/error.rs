//! Why an attempt to register or to order has failed.

use std::time::Duration;

use guideway_resources::ObjectKey;
use instant_acme::Problem;
use tokio::time::sleep;

use crate::dns::DnsError;
use crate::retry_after::{Deferred, RetryAfter};

/// The length at which a message is cut. Most of one comes from the ACME server.
const MESSAGE_CHARS: usize = 1000;

/// Pauses between the tries of one attempt, after a transient error.
const RETRY_PAUSES: [Duration; 3] = [
    Duration::from_millis(250),
    Duration::from_secs(1),
    Duration::from_secs(3),
];

#[derive(Debug, thiserror::Error)]
pub(crate) enum AttemptError {
    /// The object has changed or leadership is lost. This is not counted as a failure.
    #[error("the status was not stored: {0}")]
    Interrupted(String),
    #[error("{}", describe(.0))]
    Acme(#[from] instant_acme::Error),
    #[error("{key}: {problem}")]
    Secret { key: ObjectKey, problem: String },
    #[error("cannot create a key or a certificate request: {0}")]
    Key(#[from] rcgen::Error),
    #[error("the ACME server {0}")]
    Protocol(String),
    #[error("validation of {name} failed: {detail}")]
    Validation { name: String, detail: String },
    #[error("the challenge cannot be answered: {0}")]
    NotServed(String),
    #[error(transparent)]
    Dns(#[from] DnsError),
    #[error("hook {name:?} failed: {problem}")]
    Hook { name: String, problem: String },
}

impl AttemptError {
    /// Whether the same order may succeed later.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            AttemptError::Acme(instant_acme::Error::Api(problem)) => {
                is_type(problem, "badNonce") || problem.status.is_some_and(|status| status >= 500)
            }
            // An error page of a proxy is not JSON.
            AttemptError::Acme(error) => !matches!(error, instant_acme::Error::Unsupported(_)),
            _ => false,
        }
    }

    /// Whether the ACME server has returned this error type.
    pub(crate) fn is_problem(&self, name: &str) -> bool {
        matches!(self, AttemptError::Acme(instant_acme::Error::Api(problem)) if is_type(problem, name))
    }

    /// Pauses and returns true if the try with this index is to be followed by another.
    pub(crate) async fn should_retry(&self, index: usize, retry_after: &RetryAfter) -> bool {
        let is_timeout = matches!(self, AttemptError::Acme(instant_acme::Error::Timeout(_)));
        let Some(pause) = RETRY_PAUSES
            .get(index)
            .filter(|_| self.is_transient() && !is_timeout && !retry_after.is_long())
        else {
            return false;
        };
        sleep(*pause).await;
        true
    }

    /// The text for a condition: bounded, and without control characters.
    pub(crate) fn message(&self) -> String {
        let text = self.to_string().replace(char::is_control, " ");
        text.chars().take(MESSAGE_CHARS).collect()
    }
}

fn is_type(problem: &Problem, name: &str) -> bool {
    type_name(problem) == name
}

fn type_name(problem: &Problem) -> &str {
    let urn = problem.r#type.as_deref().unwrap_or("unknown");
    urn.strip_prefix("urn:ietf:params:acme:error:").unwrap_or(urn)
}

/// The detail of a problem document, with its type.
pub(crate) fn detail(problem: &Problem) -> String {
    let mut details = vec![problem.detail.as_deref().unwrap_or("no detail")];
    details.extend(problem.subproblems.iter().filter_map(|one| one.detail.as_deref()));
    format!("{} ({})", details.join("; "), type_name(problem))
}

fn describe(error: &instant_acme::Error) -> String {
    match error {
        instant_acme::Error::Api(problem) => {
            let remedy = match type_name(problem) {
                "externalAccountRequired" => "; set spec.externalAccountBinding of the ACMEIssuer",
                "accountDoesNotExist" => "; delete the issuer's Secret acme-account-NAME to register again",
                _ => "",
            };
            format!("the ACME server refused: {}{remedy}", detail(problem))
        }
        instant_acme::Error::Json(error) => {
            format!("the response is not one of an ACME server: {error}; check spec.server of the ACMEIssuer")
        }
        other => other.to_string(),
    }
}

impl From<Deferred> for instant_acme::Error {
    fn from(deferred: Deferred) -> instant_acme::Error {
        instant_acme::Error::Other(Box::new(deferred))
    }
}
