//! The self-signed certificate that a node presents when it joins.
//!
//! It carries the join token, and the handshake proves possession of the node's new key. TLS 1.3 encrypts the client
//! certificate and sends it after the server has authenticated, so only a member sees the secret.

use rcgen::{CertificateParams, DnType, SanType};
use rustls_pki_types::{CertificateDer, UnixTime};
use std::time::Duration;

use crate::authority::AuthorityError;
use crate::digest::Digest;
use crate::join_token::{self, JoinToken};
use crate::key::Key;
use crate::read::{self, CertificateError};
use crate::validity::Validity;

const SCHEME: &str = "guideway-join://";

/// Nominal validity period. Only the token's expiry is enforced.
const LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// A node that requests to join.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Joiner {
    /// Id of its token.
    pub token: String,
    /// Digest of the token's secret.
    pub secret: Digest,
    /// SHA-256 of the node's public key.
    pub key: Digest,
    /// DER of that key, a SubjectPublicKeyInfo.
    pub public_key: Vec<u8>,
}

impl Joiner {
    /// Creates a certificate that carries `token`, self-signed with `key`.
    ///
    /// # Errors
    /// Signing failed.
    pub fn certificate(token: &JoinToken, key: &Key, now: UnixTime) -> Result<CertificateDer<'static>, AuthorityError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, "guideway join");
        let uri = format!("{SCHEME}{}/{}", token.id(), token.secret());
        params.subject_alt_names = vec![SanType::URI(uri.try_into().map_err(AuthorityError::sign)?)];
        [params.not_before, params.not_after] = Validity::starting(now, LIFETIME).dates();
        let certificate = params.self_signed(key.pair()).map_err(AuthorityError::sign)?;
        Ok(certificate.der().clone())
    }
}

/// Parses a join certificate without validating its token.
///
/// # Errors
/// The input is not a join certificate. The error never includes the secret.
pub fn parse_joiner(certificate: &[u8]) -> Result<Joiner, CertificateError> {
    let parts = read::read(certificate)?;
    let named = match parts.uris.as_slice() {
        [uri] => uri.strip_prefix(SCHEME).and_then(|rest| rest.split_once('/')),
        _ => None,
    };
    let (token, secret) = named.ok_or_else(|| CertificateError::Other {
        wanted: "the certificate of a joining node",
        problem: "it carries no token".to_owned(),
    })?;
    Ok(Joiner {
        token: token.to_owned(),
        secret: join_token::secret_digest(secret),
        key: parts.key,
        public_key: parts.public_key,
    })
}
