//! Verifies the certificate of an endpoint.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, Error, SignatureScheme};
use webpki::EndEntityCert;

use crate::leaf::{self, Purpose};
use crate::{Roots, Violation, signature};

/// Verifies an endpoint's chain, dates and name.
#[derive(Debug)]
pub struct ServerVerifier {
    algorithms: WebPkiSupportedAlgorithms,
    /// `None` accepts any certificate whose key the endpoint holds.
    roots: Option<Roots>,
    alternative_names: Vec<String>,
}

impl ServerVerifier {
    /// The certificate must carry one of `alternative_names` (DNS names, which may begin with `*.`, and URIs) or, if there are
    /// none, the name that is dialled.
    pub fn new(provider: &CryptoProvider, roots: Roots, alternative_names: Vec<String>) -> ServerVerifier {
        ServerVerifier {
            algorithms: provider.signature_verification_algorithms,
            roots: Some(roots),
            alternative_names,
        }
    }

    /// Accepts any certificate: for health checks that only ask whether a handshake completes.
    pub fn unverified(provider: &CryptoProvider) -> ServerVerifier {
        ServerVerifier {
            algorithms: provider.signature_verification_algorithms,
            roots: None,
            alternative_names: Vec::new(),
        }
    }

    fn has_alternative_name(&self, der: &CertificateDer<'_>) -> bool {
        let (Ok(certificate), Ok(parsed)) = (EndEntityCert::try_from(der), ParsedCertificate::try_from(der)) else {
            return false;
        };
        self.alternative_names.iter().any(|wanted| {
            if wanted.contains(':') {
                // A URI is compared byte by byte, as SPIFFE does.
                certificate.valid_uri_names().any(|name| name == wanted)
            } else if wanted.starts_with("*.") {
                (certificate.valid_dns_names()).any(|name| name.eq_ignore_ascii_case(wanted))
            } else {
                ServerName::try_from(wanted.as_str()).is_ok_and(|name| verify_server_name(&parsed, &name).is_ok())
            }
        })
    }
}

/// A wildcard stands for one label (RFC 9525, 6.3).
fn has_common_name(der: &[u8], wanted: &ServerName<'_>) -> bool {
    let ServerName::DnsName(wanted) = wanted else {
        return false;
    };
    let wanted = wanted.as_ref().to_ascii_lowercase();
    let parent = wanted.split_once('.').map(|(_, parent)| parent);
    leaf::dns_names(der).iter().any(|name| match name.strip_prefix("*.") {
        Some(suffix) => suffix.contains('.') && parent == Some(suffix),
        None => *name == wanted,
    })
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(roots) = &self.roots else {
            return Ok(ServerCertVerified::assertion());
        };
        let parsed = ParsedCertificate::try_from(end_entity);
        let chain = parsed.as_ref().map_err(Clone::clone).and_then(|parsed| {
            verify_server_cert_signed_by_trust_anchor(parsed, &roots.store, intermediates, now, self.algorithms.all)
        });
        chain.or_else(|refusal| roots.verify_refused(end_entity, refusal, (Purpose::Server, now), &self.algorithms))?;
        let is_named = if self.alternative_names.is_empty() {
            parsed.is_ok_and(|parsed| verify_server_name(&parsed, server_name).is_ok())
                || (roots.allows_common_name(intermediates) && has_common_name(end_entity, server_name))
        } else {
            self.has_alternative_name(end_entity)
        };
        if !is_named {
            return Err(Violation::WrongName.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::tls12(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::tls13(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
