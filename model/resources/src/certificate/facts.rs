//! Plaintext metadata of an encrypted Secret, so that status and plans need not decrypt it.

use super::der::{INTEGER, Reader};
use super::{
    AUTHORITIES_KEY, InvalidCertificate, InvalidPem, ServerCertificate, authorities_of_pem, authorities_of_secret,
    of_new_secret, of_secret,
};
use crate::meta::Timestamp;
use crate::resource::Secret;
use crate::resource::sealed::{CertificateInfo, SecretInfo};

/// The certificate metadata of a plaintext or encrypted Secret.
///
/// # Errors
/// Why the certificate is invalid, as a sentence fragment.
pub fn certificate_info(secret: &Secret) -> Result<CertificateInfo, String> {
    match &secret.sealed {
        Some(sealed) => sealed.facts.certificate.clone(),
        None => SecretInfo::of(secret).certificate,
    }
}

/// The error in [`SecretInfo::authorities`] for a blank `ca.crt`. It is stored, so it must not change.
pub(super) const BLANK: &str = "is empty";

const VERSION: u8 = 0xa0;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

/// When the leaf certificate of a plaintext Secret becomes valid.
pub fn not_before(secret: &Secret) -> Option<Timestamp> {
    let chain = super::read_chain(secret.data.get(Secret::TLS_CERTIFICATE)).ok()?;
    validity(chain.first()?, 0)
}

fn not_after(certificate: &[u8]) -> Option<Timestamp> {
    validity(certificate, 1)
}

/// The first or the second time in the `validity` of a certificate (RFC 5280, section 4.1).
fn validity(certificate: &[u8], position: usize) -> Option<Timestamp> {
    let mut tbs = Reader::new(certificate).sequence()?.sequence()?;
    let first = tbs.element()?;
    if first.tag == VERSION {
        tbs.expect(INTEGER)?;
    }
    let (_algorithm, _issuer) = (tbs.sequence()?, tbs.sequence()?);
    let mut validity = tbs.sequence()?;
    let end = std::iter::from_fn(|| validity.element()).nth(position)?;
    let text = std::str::from_utf8(end.contents).ok()?;
    let text = match end.tag {
        // Two digits of the year stand for 1950 to 2049.
        UTC_TIME if text.get(..2)? < "50" => format!("20{text}"),
        UTC_TIME => format!("19{text}"),
        GENERALIZED_TIME => text.to_owned(),
        _ => return None,
    };
    let at = jiff::civil::DateTime::strptime("%Y%m%d%H%M%SZ", text).ok()?;
    let at = at.to_zoned_datetime(jiff::tz::TimeZone::UTC).ok()?;
    Some(Timestamp {
        unix_seconds: at.timestamp().as_second(),
    })
}

impl SecretInfo {
    /// Derives the metadata from a plaintext Secret that is stored.
    pub fn of(secret: &Secret) -> SecretInfo {
        SecretInfo::with(secret, of_secret(secret), authorities_of_secret(secret))
    }

    /// Derives the metadata from a Secret that is being written. A file of which a part would be skipped is invalid.
    pub fn of_new(secret: &Secret) -> SecretInfo {
        let authorities = match secret.data.get(AUTHORITIES_KEY) {
            Some(bundle) => authorities_of_pem(&bundle.0),
            None => authorities_of_secret(secret),
        };
        SecretInfo::with(secret, of_new_secret(secret), authorities)
    }

    fn with(
        secret: &Secret,
        certificate: Result<ServerCertificate, InvalidCertificate>,
        authorities: Result<Vec<Vec<u8>>, InvalidPem>,
    ) -> SecretInfo {
        let certificate = certificate.map(|read| CertificateInfo {
            not_after: read.chain.first().and_then(|leaf| not_after(leaf)),
            dns_names: read.dns_names,
        });
        SecretInfo {
            keys: secret.data.keys().cloned().collect(),
            certificate: certificate.map_err(|error| error.to_string()),
            authorities: match secret.data.get(AUTHORITIES_KEY) {
                Some(bundle) if bundle.0.trim_ascii().is_empty() => Err(BLANK.to_owned()),
                _ => authorities.map(|found| found.len()).map_err(|error| error.to_string()),
            },
        }
    }
}
