//! The certificate in an ACMECertificate's Secret.

use guideway_resources::certificate;
use guideway_resources::meta::Timestamp;
use guideway_resources::resource::{AcmeCertificate, AcmeIssuer, Secret};
use instant_acme::CertificateIdentifier;
use rustls_pki_types::CertificateDer;

use crate::store::new_secret;

/// Annotations that say how the certificate was ordered. They outlive the ACMECertificate, so that a new one adopts the Secret.
const SERVER: &str = "guideway.dev/acme-server";
const NAMES: &str = "guideway.dev/acme-names";
const PROFILE: &str = "guideway.dev/acme-profile";
const ORDERED: &str = "guideway.dev/acme-ordered";

/// The fields of an issued certificate that determine its renewal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Issued {
    pub(crate) serial_number: String,
    pub(crate) dns_names: Vec<String>,
    pub(crate) not_before: Timestamp,
    pub(crate) not_after: Timestamp,
    pub(crate) origin: Origin,
    /// Names it in renewal information; `None` without an authority key identifier.
    pub(crate) identifier: Option<CertificateIdentifier<'static>>,
}

/// How a certificate was ordered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) server: String,
    /// Sorted, and separated by commas. Some certificate authorities add names of their own accord.
    pub(crate) names: String,
    pub(crate) profile: Option<String>,
    pub(crate) ordered: Timestamp,
}

impl Issued {
    /// Reads a plaintext Secret. The error is a sentence fragment.
    pub(crate) fn read(secret: &Secret) -> Result<Issued, String> {
        let read = certificate::of_secret(secret).map_err(|error| error.to_string())?;
        let der = CertificateDer::from(read.chain.into_iter().next().unwrap_or_default());
        let (_, leaf) = x509_parser::parse_x509_certificate(&der).map_err(|error| error.to_string())?;
        let annotation = |name: &str| secret.metadata.annotations.get(name);
        let at = |unix_seconds| Timestamp { unix_seconds };
        let ordered = annotation(ORDERED).and_then(|text| text.parse().ok());
        Ok(Issued {
            serial_number: hex::encode(leaf.serial.to_bytes_be()),
            dns_names: read.dns_names.iter().map(|name| name.to_ascii_lowercase()).collect(),
            not_before: at(leaf.validity().not_before.timestamp()),
            not_after: at(leaf.validity().not_after.timestamp()),
            origin: Origin {
                server: annotation(SERVER).cloned().unwrap_or_default(),
                names: annotation(NAMES).cloned().unwrap_or_default(),
                profile: annotation(PROFILE).cloned(),
                ordered: at(ordered.unwrap_or_default()),
            },
            identifier: CertificateIdentifier::try_from(&der)
                .ok()
                .map(CertificateIdentifier::into_owned),
        })
    }

    /// The first of `names` that the certificate lacks.
    pub(crate) fn missing<'a>(&self, names: &'a [String]) -> Option<&'a String> {
        names.iter().find(|name| !self.dns_names.contains(name))
    }
}

impl Origin {
    pub(crate) fn new(certificate: &AcmeCertificate, issuer: &AcmeIssuer, ordered: Timestamp) -> Origin {
        let mut names = certificate.spec.dns_names.clone();
        names.sort();
        Origin {
            server: issuer.spec.server.clone(),
            names: names.join(","),
            profile: issuer.spec.profile.clone(),
            ordered,
        }
    }

    /// The plaintext Secret for a PEM chain and its key.
    pub(crate) fn secret(&self, chain: &str, key: &str) -> Secret {
        let data = [
            (Secret::TLS_CERTIFICATE, chain.as_bytes()),
            (Secret::TLS_PRIVATE_KEY, key.as_bytes()),
        ];
        let mut secret = new_secret(Secret::TLS, &data);
        let annotations = &mut secret.metadata.annotations;
        annotations.insert(SERVER.to_owned(), self.server.clone());
        annotations.insert(NAMES.to_owned(), self.names.clone());
        annotations.insert(ORDERED.to_owned(), self.ordered.unix_seconds.to_string());
        annotations.extend(self.profile.clone().map(|profile| (PROFILE.to_owned(), profile)));
        secret
    }
}
