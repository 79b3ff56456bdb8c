//! Signatures, verified with the bare public key because rustls parses only version 3 certificates.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use rustls::{CertificateError, DigitallySignedStruct, Error};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;
use x509_parser::public_key::PublicKey;

use crate::{Violation, leaf};

const SHORTEST_RSA_BITS: usize = 2048;

/// Whether one of `algorithms` verifies the signature of a message under a SubjectPublicKeyInfo.
pub(crate) fn verifies(
    key: &[u8],
    (message, signature): (&[u8], &[u8]),
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(key);
    RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
        let mut algorithms = algorithms.iter();
        algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}

/// Verifies the handshake signature of TLS 1.2.
pub(crate) fn tls12(
    message: &[u8],
    certificate: &[u8],
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let certificate = parse(certificate)?;
    let mut of_scheme = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    let key = certificate.public_key().raw;
    if of_scheme.any(|(_, algorithms)| verifies(key, (message, signed.signature()), algorithms)) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

/// Verifies the handshake signature of TLS 1.3.
pub(crate) fn tls13(
    message: &[u8],
    certificate: &[u8],
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = SubjectPublicKeyInfoDer::from(parse(certificate)?.tbs_certificate.subject_pki.raw);
    verify_tls13_signature_with_raw_key(message, &key, signed, algorithms)
}

/// A short key would otherwise be reported as a bad signature.
fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Violation> {
    let certificate = leaf::parse(der).ok_or(Violation::Malformed)?;
    match certificate.public_key().parsed() {
        Ok(PublicKey::RSA(key)) if key.modulus.len() * 8 < SHORTEST_RSA_BITS => Err(Violation::WeakKey),
        _ => Ok(()),
    }?;
    Ok(certificate)
}
