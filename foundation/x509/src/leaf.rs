//! Reads a leaf certificate of any X.509 version.

use rustls::pki_types::{SubjectPublicKeyInfoDer, UnixTime};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::FromDer;

use crate::Violation;

/// The side of a connection that presents a certificate.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    Server,
    Client,
}

pub(crate) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    let (rest, certificate) = X509Certificate::from_der(der).ok()?;
    rest.is_empty().then_some(certificate)
}

/// The public key of a certificate; `None` if it is not one.
pub fn public_key(der: &[u8]) -> Option<SubjectPublicKeyInfoDer<'static>> {
    Some(parse(der)?.public_key().raw.to_vec().into())
}

/// The DNS names of a certificate in lower case: its subject alternative names or, without any, its common names.
pub fn dns_names(der: &[u8]) -> Vec<String> {
    let Some(certificate) = parse(der) else {
        return Vec::new();
    };
    let Ok(extension) = certificate.subject_alternative_name() else {
        return Vec::new();
    };
    let alternatives = extension.iter().flat_map(|extension| &extension.value.general_names);
    let mut names: Vec<&str> = alternatives
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(*name),
            _ => None,
        })
        .collect();
    if names.is_empty() {
        let common = certificate.subject().iter_common_name();
        names.extend(common.filter_map(|name| name.as_str().ok()));
    }
    names.into_iter().map(str::to_ascii_lowercase).collect()
}

/// The checks that do not depend on the issuer: dates, purpose and critical extensions.
pub(crate) fn check(certificate: &X509Certificate<'_>, purpose: Purpose, now: UnixTime) -> Result<(), Violation> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < certificate.validity().not_before.timestamp() {
        return Err(Violation::NotValidYet);
    }
    if now > certificate.validity().not_after.timestamp() {
        return Err(Violation::Expired);
    }
    for extension in certificate.extensions() {
        match (extension.parsed_extension(), purpose) {
            (ParsedExtension::ExtendedKeyUsage(usage), Purpose::Server) if usage.server_auth => {}
            (ParsedExtension::ExtendedKeyUsage(usage), Purpose::Client) if usage.client_auth => {}
            (ParsedExtension::ExtendedKeyUsage(_), _) => return Err(Violation::WrongPurpose),
            (ParsedExtension::ParseError { .. }, _) => return Err(Violation::Malformed),
            (ParsedExtension::UnsupportedExtension { .. }, _) if extension.critical => {
                return Err(Violation::Malformed);
            }
            _ => {}
        }
    }
    Ok(())
}
