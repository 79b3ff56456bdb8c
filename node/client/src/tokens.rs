//! Generates an API token and its ApiToken object.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use guideway_identity::{ApiToken, TokenError};
use guideway_resources::meta::{Timestamp, UnixMillis};
use guideway_resources::resource::ApiTokenSpec;
use serde_json::{Value, json};

/// API path of the ApiToken collection.
pub const PATH: &str = "/apis/guideway.dev/v1alpha1/apitokens";

/// A new token and its ApiToken object.
pub struct NewToken {
    /// The secret bearer token.
    pub text: String,
    pub record: TokenRecord,
}

/// The ApiToken that is stored for a token.
pub struct TokenRecord {
    pub id: String,
    pub spec: ApiTokenSpec,
}

impl TokenRecord {
    pub fn manifest(&self) -> Value {
        json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "ApiToken", "metadata": {"name": self.id}, "spec": self.spec})
    }
}

/// Generates a token that expires after `life`.
///
/// # Errors
/// The system gave no random bytes.
pub fn generate(user: &str, groups: &[String], life: Duration) -> Result<NewToken, TokenError> {
    let token = ApiToken::create()?;
    let end = now().saturating_add(life);
    let end = Timestamp::from(UnixMillis(u64::try_from(end.as_millis()).unwrap_or(u64::MAX)));
    let record = TokenRecord {
        id: token.id().to_string(),
        spec: ApiTokenSpec {
            user: user.to_owned(),
            groups: groups.to_vec(),
            secret_hash: token.digest().to_string(),
            expiration_timestamp: end,
        },
    };
    Ok(NewToken {
        text: token.text(),
        record,
    })
}

pub fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
