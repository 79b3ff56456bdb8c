//! The cluster CA. Every member holds its certificate and key, so any member can issue certificates.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyUsagePurpose, SanType, SerialNumber, SigningKey, SubjectPublicKeyInfo,
};
use rustls_pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::api_token::random;
use crate::der;
use crate::digest::Digest;
use crate::key::{Key, KeyError};
use crate::peer;
use crate::read::{self, CertificateError};
use crate::validity::{AUTHORITY_LIFE, Validity};

mod browser;

/// Maximum number of SANs in a node certificate.
const MAX_SANS: usize = 64;

const LOOPBACK: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// A failed CA operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthorityError {
    /// A key could not be generated or parsed.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A certificate could not be read.
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// The private key does not match the certificate.
    #[error("the private key does not match the CA certificate")]
    KeyOfAnother,
    /// A certificate could not be signed.
    #[error("the certificate could not be signed: {0}")]
    Sign(String),
}

impl AuthorityError {
    pub(crate) fn sign(error: impl fmt::Display) -> AuthorityError {
        AuthorityError::Sign(error.to_string())
    }
}

/// A cluster's certificate authority.
#[derive(Debug)]
pub struct Authority {
    certificate: CertificateDer<'static>,
    pem: String,
    key: Key,
}

/// The subject of a node certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSubject {
    /// The cluster ID.
    pub cluster: String,
    /// The node ID.
    pub number: u64,
    /// The node's name.
    pub name: String,
    /// DNS SANs, in addition to the node name and `localhost`.
    pub dns: Vec<String>,
    /// IP SANs, in addition to loopback.
    pub ips: Vec<IpAddr>,
}

/// The subject of a user certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserSubject {
    /// The user name.
    pub user: String,
    /// Groups.
    pub groups: Vec<String>,
}

impl Authority {
    /// Creates a CA for the given cluster ID.
    ///
    /// # Errors
    /// The system's random number generator failed.
    pub fn create(cluster: &str, now: UnixTime) -> Result<Authority, AuthorityError> {
        let key = Key::generate()?;
        let mut params = base(Validity::starting(now, AUTHORITY_LIFE))?;
        params
            .distinguished_name
            .push(DnType::CommonName, format!("guideway {cluster}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(key.pair()).map_err(AuthorityError::sign)?;
        Ok(Authority {
            pem: certificate.pem(),
            certificate: certificate.der().clone(),
            key,
        })
    }

    /// Loads a CA from its PEM certificate and key.
    ///
    /// # Errors
    /// The certificate or key cannot be parsed, or they do not match.
    pub fn from_pem(certificate: &str, key: &str) -> Result<Authority, AuthorityError> {
        let key = Key::from_pem(key)?;
        let first = read::certificates(certificate)?.into_iter().next();
        let der = first.ok_or_else(|| CertificateError::Unreadable("there is no PEM block CERTIFICATE".to_owned()))?;
        if read::read(&der)?.key != key.fingerprint() {
            return Err(AuthorityError::KeyOfAnother);
        }
        Ok(Authority {
            certificate: der,
            pem: certificate.to_owned(),
            key,
        })
    }

    /// The CA certificate in DER.
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// The CA certificate in PEM.
    pub fn certificate_pem(&self) -> &str {
        &self.pem
    }

    /// The CA's private key in PEM.
    pub fn key_pem(&self) -> String {
        self.key.pem()
    }

    /// SHA-256 of the CA's public key, which a joining node pins.
    pub fn fingerprint(&self) -> Digest {
        self.key.fingerprint()
    }

    /// Issues a node certificate for `public_key` (a DER SubjectPublicKeyInfo). Returns the PEM chain, leaf first.
    ///
    /// # Errors
    /// The key type is unsupported, or a name is not a valid SAN.
    pub fn issue_node(
        &self,
        subject: &NodeSubject,
        public_key: &[u8],
        validity: Validity,
    ) -> Result<String, AuthorityError> {
        let mut params = base(validity)?;
        let name = format!("system:node:{}", subject.name);
        params.distinguished_name.push(DnType::CommonName, name);
        params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
        params.subject_alt_names = alternative_names(subject)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let public = SubjectPublicKeyInfo::from_der(public_key).map_err(AuthorityError::sign)?;
        let certificate = params
            .signed_by(&public, &self.issuer()?)
            .map_err(AuthorityError::sign)?;
        Ok(certificate.pem() + &self.pem)
    }

    /// A certificate and a new key for a user, both in PEM.
    ///
    /// # Errors
    /// The system's random number generator failed.
    pub fn issue_user(&self, subject: &UserSubject, validity: Validity) -> Result<(String, String), AuthorityError> {
        let key = Key::generate()?;
        let mut params = base(validity)?;
        params.distinguished_name.push(DnType::CommonName, &*subject.user);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let issued = params
            .signed_by(key.pair(), &self.issuer()?)
            .map_err(AuthorityError::sign)?;
        let groups = subject.groups.iter().map(|group| (der::ORGANIZATION, group.as_str()));
        let name = der::name(groups.chain([(der::COMMON_NAME, subject.user.as_str())]));
        let certificate = self.with_subject(issued.der(), &name)?;
        Ok((pem("CERTIFICATE", &certificate), key.pem()))
    }

    /// Replaces a certificate's subject and signs it again.
    fn with_subject(&self, certificate: &[u8], name: &[u8]) -> Result<Vec<u8>, AuthorityError> {
        let malformed = || AuthorityError::Sign("the certificate has no subject to replace".to_owned());
        let parts = der::elements(certificate).ok_or_else(malformed)?;
        let [signed, algorithm, _] = parts.as_slice() else {
            return Err(malformed());
        };
        let mut fields = der::elements(signed).ok_or_else(malformed)?;
        // RFC 5280, 4.1: version, serial number, algorithm, issuer, validity, subject.
        *fields.get_mut(5).ok_or_else(malformed)? = name.to_vec();
        let signed = der::sequence(&fields);
        let signature = self.key.pair().sign(&signed).map_err(AuthorityError::sign)?;
        Ok(der::sequence(&[signed, algorithm.clone(), der::bit_string(&signature)]))
    }

    pub(crate) fn key(&self) -> &Key {
        &self.key
    }

    fn issuer(&self) -> Result<Issuer<'static, &rcgen::KeyPair>, AuthorityError> {
        Issuer::from_ca_cert_der(&self.certificate, self.key.pair()).map_err(AuthorityError::sign)
    }
}

/// Verifies that `chain` (leaf first) was issued by `authority`, is valid at `now`, and allows server or client
/// authentication as `server` selects.
///
/// # Errors
/// The first check that fails.
pub fn verify_issued(
    chain: &[CertificateDer<'_>],
    authority: &CertificateDer<'_>,
    now: UnixTime,
    server: bool,
) -> Result<(), webpki::Error> {
    let (leaf, others) = chain.split_first().ok_or(webpki::Error::UnknownIssuer)?;
    let usage = if server {
        KeyUsage::server_auth()
    } else {
        KeyUsage::client_auth()
    };
    let anchor = anchor_from_trusted_cert(authority)?;
    let algorithms = webpki::ALL_VERIFICATION_ALGS;
    EndEntityCert::try_from(leaf)?
        .verify_for_usage(algorithms, &[anchor], others, now, usage, None, None)
        .map(|_| ())
}

fn base(validity: Validity) -> Result<CertificateParams, AuthorityError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    [params.not_before, params.not_after] = validity.dates();
    let mut serial =
        random::<16>().map_err(|_| KeyError::Make("failed to generate a random serial number".to_owned()))?;
    // Keep the serial number positive and of fixed length.
    serial[0] = serial[0] & 0x7f | 0x40;
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    Ok(params)
}

fn alternative_names(subject: &NodeSubject) -> Result<Vec<SanType>, AuthorityError> {
    let uri = peer::uri(&subject.cluster, subject.number);
    let mut names = vec![SanType::URI(uri.try_into().map_err(AuthorityError::sign)?)];
    let mut add = |name: SanType| {
        if !names.contains(&name) && names.len() < MAX_SANS {
            names.push(name);
        }
    };
    for name in [subject.name.as_str(), "localhost"]
        .into_iter()
        .chain(subject.dns.iter().map(String::as_str))
    {
        add(SanType::DnsName(name.try_into().map_err(AuthorityError::sign)?));
    }
    // Clients never connect to a wildcard address.
    let given = subject.ips.iter().copied().filter(|ip| !ip.is_unspecified());
    LOOPBACK
        .into_iter()
        .chain(given)
        .for_each(|ip| add(SanType::IpAddress(ip)));
    Ok(names)
}

fn pem(label: &str, bytes: &[u8]) -> String {
    use base64::Engine;
    let encoded = base64::prelude::BASE64_STANDARD.encode(bytes);
    let lines: Vec<&str> = encoded
        .as_bytes()
        .chunks(64)
        .map(|line| std::str::from_utf8(line).unwrap_or_default())
        .collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

#[cfg(test)]
mod tests;
