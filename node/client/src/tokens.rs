//! Generates an API token and its ApiToken object.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use guideway_identity::{ApiToken, TokenError};
use guideway_resources::meta::{Timestamp, UnixMillis};
use serde_json::{Value, json};

/// API path of the ApiToken collection.
pub const PATH: &str = "/apis/guideway.dev/v1alpha1/apitokens";

/// A new token and its ApiToken object.
pub struct NewToken {
    /// The secret bearer token.
    pub text: String,
    /// The ApiToken.
    pub record: Value,
}

/// Generates a token that expires after `life`.
///
/// # Errors
/// The system gave no random bytes.
pub fn generate(user: &str, groups: &[String], life: Duration) -> Result<NewToken, TokenError> {
    let token = ApiToken::create()?;
    let end = now().saturating_add(life);
    let end = Timestamp::from(UnixMillis(u64::try_from(end.as_millis()).unwrap_or(u64::MAX)));
    let record = json!({
        "apiVersion": "guideway.dev/v1alpha1",
        "kind": "ApiToken",
        "metadata": { "name": token.id() },
        "spec": {
            "user": user,
            "groups": groups,
            "secretHash": token.digest().to_string(),
            "expirationTimestamp": end.to_string(),
        },
    });
    Ok(NewToken {
        text: token.text(),
        record,
    })
}

pub fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
