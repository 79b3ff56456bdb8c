//! API bearer tokens: `gwt_<id>_<secret>`. The ID may be logged; the secret is shown only once.

use std::fmt;

use crate::digest::{Digest, unhex};
use crate::join_token::TokenError;

const PREFIX: &str = "gwt_";
/// Random bytes in an ID: enough to avoid collisions among a cluster's few tokens.
const ID_BYTES: usize = 5;
const SECRET_BYTES: usize = 32;

/// A bearer token. Its `Debug` does not show the secret.
#[derive(Clone, PartialEq, Eq)]
pub struct ApiToken {
    id: String,
    secret: String,
}

impl ApiToken {
    /// Generates a token.
    ///
    /// # Errors
    /// The system's random number generator failed.
    pub fn create() -> Result<ApiToken, TokenError> {
        Ok(ApiToken {
            id: hex::encode(random::<ID_BYTES>()?),
            secret: hex::encode(random::<SECRET_BYTES>()?),
        })
    }

    /// Parses a token.
    ///
    /// # Errors
    /// The token is malformed. The error does not include the input.
    pub fn parse(text: &str) -> Result<ApiToken, TokenError> {
        let (id, secret) = text
            .strip_prefix(PREFIX)
            .and_then(|rest| rest.split_once('_'))
            .ok_or(TokenError::Form("gwt_<id>_<secret>"))?;
        let is_hex_of_length = |text: &str, bytes| unhex(text).is_some_and(|found| found.len() == bytes);
        if !is_hex_of_length(id, ID_BYTES) || !is_hex_of_length(secret, SECRET_BYTES) {
            return Err(TokenError::Form("gwt_<id>_<secret>"));
        }
        Ok(ApiToken {
            id: id.to_owned(),
            secret: secret.to_owned(),
        })
    }

    /// The token's public ID.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The stored digest of the secret. Compare with [`Digest::matches`].
    pub fn digest(&self) -> Digest {
        Digest::of(self.secret.as_bytes())
    }

    /// The full token, including the secret.
    pub fn text(&self) -> String {
        format!("{PREFIX}{}_{}", self.id, self.secret)
    }
}

impl fmt::Debug for ApiToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiToken").field("id", &self.id).finish_non_exhaustive()
    }
}

/// Random bytes from the system's generator.
pub(crate) fn random<const N: usize>() -> Result<[u8; N], TokenError> {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| TokenError::Random)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_round_trips_and_rejects_malformed_input() {
        let token = ApiToken::create().expect("random bytes");
        let text = token.text();
        assert_eq!(ApiToken::parse(&text), Ok(token.clone()));
        assert!(!format!("{token:?}").contains(&text[15..]), "the secret is not shown");
        let other = ApiToken::create().expect("random bytes");
        assert!(token.digest().matches(&token.digest()) && !token.digest().matches(&other.digest()));
        for wrong in ["", "gwt_", &text[1..], &text[..text.len() - 1], &text.to_uppercase()] {
            assert!(ApiToken::parse(wrong).is_err(), "{wrong}");
        }
    }
}
