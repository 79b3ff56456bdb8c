//! The signing key for dashboard cookies. Every member derives it, so it is never stored or backed up.

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

use aws_lc_rs::hmac::{self, HMAC_SHA256};

use crate::authority::Authority;
use crate::digest::unhex;

/// Domain separation for keys derived from the same secret.
const SALT: &[u8] = b"guideway";
const PURPOSE: &[u8] = b"dashboard cookie 1";

/// An HMAC-SHA256 key (RFC 2104), shared between clones. `Debug` redacts it.
#[derive(Clone)]
pub struct CookieKey(Arc<RwLock<hmac::Key>>);

impl CookieKey {
    /// Derives the key from a secret with HKDF (RFC 5869), using one block of output.
    pub fn from_secret(secret: &[u8]) -> CookieKey {
        let hash = |key: &[u8], text: &[u8]| hmac::sign(&hmac::Key::new(HMAC_SHA256, key), text);
        let pseudorandom = hash(SALT, secret);
        let key = hash(pseudorandom.as_ref(), &[PURPOSE, &[1]].concat());
        CookieKey(Arc::new(RwLock::new(hmac::Key::new(HMAC_SHA256, key.as_ref()))))
    }

    /// Makes this key and its clones equal to `other`, after a rotation of the CA.
    pub fn replace(&self, other: &CookieKey) {
        let key = other.key();
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = key;
    }

    fn key(&self) -> hmac::Key {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// `text.SIGNATURE`
    pub fn sign(&self, text: &str) -> String {
        format!("{text}.{}", hex::encode(hmac::sign(&self.key(), text.as_bytes())))
    }

    /// Verifies the signature in constant time, and returns the signed text.
    pub fn verify<'a>(&self, signed: &'a str) -> Option<&'a str> {
        let (text, signature) = signed.rsplit_once('.')?;
        hmac::verify(&self.key(), text.as_bytes(), &unhex(signature)?).ok()?;
        Some(text)
    }
}

impl Authority {
    /// Derives the cluster's cookie key. This grants no extra access, since the CA key can already issue a certificate
    /// for any user.
    pub fn cookie_key(&self) -> CookieKey {
        CookieKey::from_secret(self.key().der().secret_der())
    }
}

impl fmt::Debug for CookieKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CookieKey").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls_pki_types::UnixTime;

    use super::*;

    fn authority() -> Authority {
        let now = UnixTime::since_unix_epoch(Duration::from_secs(1_800_000_000));
        Authority::create("cluster", now).expect("a CA")
    }

    #[test]
    fn cookies_verify_only_within_cluster() {
        let authority = authority();
        let signed = authority.cookie_key().sign("a.text");
        let member = Authority::from_pem(authority.certificate_pem(), &authority.key_pem()).expect("the reloaded CA");
        assert_eq!(member.cookie_key().verify(&signed), Some("a.text"));
        assert_eq!(self::authority().cookie_key().verify(&signed), None);
    }

    #[test]
    fn tampered_or_truncated_cookie_is_rejected() {
        let key = CookieKey::from_secret(b"secret");
        let signed = key.sign("text");
        assert_eq!(key.verify(&signed), Some("text"));
        for wrong in [
            "",
            ".",
            "text",
            "text.",
            &signed[1..],
            &signed[..signed.len() - 2],
            "text.zz",
        ] {
            assert_eq!(key.verify(wrong), None, "{wrong}");
        }
        assert_eq!(key.verify(&signed.replace("text", "Text")), None);
    }
}
