//! PEM bundles of certificates.

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::{self, PemObject};
use webpki::anchor_from_trusted_cert;

/// Maximum CA certificates per bundle; larger bundles are rejected. An OS trust store has about 150.
const MAX_CA_CERTIFICATES: usize = 512;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";

/// The labels of blocks that people take for certificates, each with a remedy.
const OTHER_FORMATS: [(&str, &str); 5] = [
    ("PKCS7", "convert it with `openssl pkcs7 -print_certs`"),
    ("TRUSTED CERTIFICATE", "convert it with `openssl x509`"),
    ("X509 CERTIFICATE", "convert it with `openssl x509`"),
    (
        "CERTIFICATE REQUEST",
        "use the certificate that the CA has issued for it",
    ),
    (
        "NEW CERTIFICATE REQUEST",
        "use the certificate that the CA has issued for it",
    ),
];

pub(crate) const UNREADABLE: &str = "it is no X.509 certificate in DER";

/// Why PEM text cannot be parsed as certificates.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPem {
    /// The data key is missing.
    #[error("is not set")]
    Missing,
    /// There is no PEM block of the expected type.
    #[error("has no PEM block BEGIN CERTIFICATE")]
    Empty,
    /// A PEM block is malformed.
    #[error("is damaged: {0}")]
    Damaged(&'static str),
    /// The data is binary.
    #[error(
        "is not PEM text, but DER, PKCS #12 or UTF-16; convert it with `openssl x509`, `openssl pkcs12` or `iconv`"
    )]
    Binary,
    /// A block has certificates in a format that is not read, or a request for one.
    #[error("has a PEM block BEGIN {label}, which cannot be used; {remedy}")]
    OtherFormat {
        /// The block's label.
        label: &'static str,
        /// How to get a usable block.
        remedy: &'static str,
    },
    /// Too many certificates.
    #[error("has more than {most} certificates")]
    TooMany {
        /// The limit.
        most: usize,
    },
    /// A PEM block does not contain a usable certificate.
    #[error("has a certificate that cannot be used, number {place}: {problem}")]
    NotACertificate {
        /// Position of the PEM block, starting at 1.
        place: usize,
        /// The parse error.
        problem: &'static str,
    },
}

/// DER of the certificate authorities in PEM text.
///
/// # Errors
/// If the bundle is invalid.
pub fn authorities_of_pem(pem: &[u8]) -> Result<Vec<Vec<u8>>, InvalidPem> {
    check_whole(pem)?;
    read_authorities(Some(&normalized(pem)))
}

/// PEM text in which every BEGIN and END begins a line. The parser skips any other block, such as one after a byte order mark, an indented
/// one, or one after `cat` of a file without a last line break.
pub fn normalized(pem: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(pem)
        .replace(BEGIN, "\n-----BEGIN ")
        .replace(END, "\n-----END ");
    let lines = text.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty());
    String::from_iter(lines.flat_map(|line| [line, "\n"])).into_bytes()
}

/// The labels of the blocks in PEM text.
pub(crate) fn labels(pem: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(pem);
    let blocks = text.split(BEGIN).skip(1);
    Vec::from_iter(blocks.filter_map(|block| Some(block.split_once("-----")?.0.to_owned())))
}

/// Refuses a file of which the parser would skip a certificate. Keys, parameters and comments may stand between the certificates.
pub(crate) fn check_whole(pem: &[u8]) -> Result<(), InvalidPem> {
    if pem.contains(&0) {
        return Err(InvalidPem::Binary);
    }
    let labels = labels(pem);
    if let Some((label, remedy)) = OTHER_FORMATS
        .into_iter()
        .find(|(other, _)| labels.iter().any(|label| label == other))
    {
        return Err(InvalidPem::OtherFormat { label, remedy });
    }
    if String::from_utf8_lossy(pem).matches(END).count() > labels.len() {
        return Err(InvalidPem::Damaged("a PEM block has no BEGIN line"));
    }
    Ok(())
}

pub(crate) fn read_authorities(pem: Option<&[u8]>) -> Result<Vec<Vec<u8>>, InvalidPem> {
    let authorities = read_blocks(pem, MAX_CA_CERTIFICATES)?;
    for (index, authority) in authorities.iter().enumerate() {
        let der = CertificateDer::from(authority.as_slice());
        anchor_from_trusted_cert(&der).map_err(|error| InvalidPem::NotACertificate {
            place: index + 1,
            problem: unusable(&error),
        })?;
    }
    Ok(authorities)
}

/// DER of every certificate in PEM text, at least one.
pub(crate) fn read_blocks(pem: Option<&[u8]>, most: usize) -> Result<Vec<Vec<u8>>, InvalidPem> {
    let pem = pem.ok_or(InvalidPem::Missing)?;
    let mut found = Vec::new();
    for block in CertificateDer::pem_slice_iter(pem) {
        if found.len() == most {
            return Err(InvalidPem::TooMany { most });
        }
        found.push(
            block
                .map_err(|error| InvalidPem::Damaged(describe_pem_error(&error)))?
                .to_vec(),
        );
    }
    if found.is_empty() {
        return Err(InvalidPem::Empty);
    }
    Ok(found)
}

/// Describes a PEM error without quoting the input.
pub(crate) fn describe_pem_error(error: &pem::Error) -> &'static str {
    match error {
        pem::Error::MissingSectionEnd { .. } => "a PEM block has no END line",
        pem::Error::IllegalSectionStart { .. } => "the BEGIN line of a PEM block does not end in -----",
        pem::Error::Base64Decode(_) => "a PEM block is not base64",
        _ => "it is not PEM",
    }
}

/// Describes a certificate error in text that does not depend on the parser's version.
pub(crate) fn unusable(error: &webpki::Error) -> &'static str {
    match error {
        webpki::Error::UnsupportedCertVersion => "it is not of X.509 version 3",
        webpki::Error::UnsupportedCriticalExtension => "it has a critical extension that is not known here",
        _ => UNREADABLE,
    }
}
