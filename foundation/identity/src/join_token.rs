//! Single-use join tokens: member addresses, the CA fingerprint and a secret.
//!
//! The format is `gwj1_` followed by URL-safe base64 of JSON, which needs no shell quoting.

use std::fmt;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use rustls_pki_types::UnixTime;
use serde::{Deserialize, Serialize};

use crate::api_token::random;
use crate::digest::{Digest, unhex};

const PREFIX: &str = "gwj1_";
const ID_BYTES: usize = 5;
const SECRET_BYTES: usize = 32;
/// Maximum encoded length.
const MAX_ENCODED_BYTES: usize = 4096;
/// Maximum number of member addresses in a token.
const MAX_MEMBERS: usize = 8;

/// A token could not be generated or parsed. The error never includes the token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The system's random number generator failed.
    #[error("the system's random number generator failed")]
    Random,
    /// The token is malformed.
    #[error("this is not a token of the form {0}: copy the whole token")]
    Form(&'static str),
}

/// A token with which one node joins. Its `Debug` does not show the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JoinToken {
    id: String,
    secret: String,
    expires: u64,
    authority: Digest,
    members: Vec<String>,
}

impl JoinToken {
    /// Generates a token, valid until `expires`, for the cluster with the CA fingerprint `authority`. Keeps the first 8
    /// `members` (`host:port`).
    ///
    /// # Errors
    /// The system's random number generator failed.
    pub fn create(authority: Digest, mut members: Vec<String>, expires: UnixTime) -> Result<JoinToken, TokenError> {
        members.truncate(MAX_MEMBERS);
        Ok(JoinToken {
            id: hex::encode(random::<ID_BYTES>()?),
            secret: hex::encode(random::<SECRET_BYTES>()?),
            expires: expires.as_secs(),
            authority,
            members,
        })
    }

    /// Parses a token.
    ///
    /// # Errors
    /// The token is malformed.
    pub fn parse(text: &str) -> Result<JoinToken, TokenError> {
        let form = TokenError::Form("gwj1_...");
        let encoded = text
            .trim()
            .strip_prefix(PREFIX)
            .filter(|rest| rest.len() <= MAX_ENCODED_BYTES);
        let json = encoded.and_then(|encoded| BASE64_URL_SAFE_NO_PAD.decode(encoded).ok());
        let token = json.and_then(|json| serde_json::from_slice::<JoinToken>(&json).ok());
        let is_hex_of_length = |text: &str, bytes| unhex(text).is_some_and(|found| found.len() == bytes);
        token
            .filter(|token| is_hex_of_length(&token.id, ID_BYTES) && is_hex_of_length(&token.secret, SECRET_BYTES))
            .filter(|token| token.members.len() <= MAX_MEMBERS)
            .ok_or(form)
    }

    /// The full token, including the secret.
    pub fn text(&self) -> String {
        // Serializing strings and numbers cannot fail.
        let json = serde_json::to_vec(self).unwrap_or_default();
        format!("{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(json))
    }

    /// The token's public ID.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The digest that is replicated in place of the secret.
    pub fn digest(&self) -> Digest {
        secret_digest(&self.secret)
    }

    /// The expiry time.
    pub fn expires(&self) -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_secs(self.expires))
    }

    /// The fingerprint of the cluster CA. A joining node rejects servers with any other CA.
    pub fn authority(&self) -> Digest {
        self.authority
    }

    /// Addresses of the members to contact.
    pub fn members(&self) -> &[String] {
        &self.members
    }

    pub(crate) fn secret(&self) -> &str {
        &self.secret
    }
}

/// The digest that is replicated in place of the secret.
pub(crate) fn secret_digest(secret: &str) -> Digest {
    Digest::of(secret.as_bytes())
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken")
            .field("id", &self.id)
            .field("expires", &self.expires)
            .field("authority", &self.authority)
            .field("members", &self.members)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_shell_safe_and_round_trips() {
        let expires = UnixTime::since_unix_epoch(Duration::from_secs(1_800_000_000));
        let members = vec!["10.0.0.1:7444".to_owned(), "[2001:db8::1]:7444".to_owned()];
        let token = JoinToken::create(Digest::of(b"authority"), members, expires).expect("random bytes");
        let text = token.text();
        assert!(
            text.bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        );
        let read = JoinToken::parse(&format!(" {text}\n")).expect("a valid token");
        assert_eq!(read, token);
        assert_eq!((read.digest(), read.expires()), (token.digest(), expires));
        assert!(
            !format!("{token:?}").contains(token.secret()),
            "the secret is not shown"
        );
        for wrong in ["", "gwj1_", &text[1..], &text[..text.len() - 3], "gwj1_e30"] {
            assert!(JoinToken::parse(wrong).is_err(), "{wrong}");
        }
    }
}
