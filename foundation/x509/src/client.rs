//! Verifies the certificate of a client.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;

use crate::leaf::{self, Purpose};
use crate::{Roots, Violation, signature};

/// Verifies a client's chain, dates, purpose and revocation against one or more sets of CAs, each of which must accept it.
#[derive(Debug)]
pub struct ClientVerifier {
    provider: Arc<CryptoProvider>,
    algorithms: WebPkiSupportedAlgorithms,
    sets: Vec<CaSet>,
    is_mandatory: bool,
    admits_invalid: bool,
}

#[derive(Debug)]
struct CaSet {
    roots: Roots,
    crls: Vec<Vec<u8>>,
    strict: Arc<dyn ClientCertVerifier>,
}

impl ClientVerifier {
    /// With `admits_invalid` a handshake succeeds whatever the certificate, and [`ClientVerifier::verify`] tells afterwards whether
    /// it identifies the client.
    pub fn new(provider: &Arc<CryptoProvider>, is_mandatory: bool, admits_invalid: bool) -> ClientVerifier {
        ClientVerifier {
            provider: Arc::clone(provider),
            algorithms: provider.signature_verification_algorithms,
            sets: Vec::new(),
            is_mandatory,
            admits_invalid,
        }
    }

    /// Adds a set of CAs with their CRLs, all in DER. Only the client's own certificate is looked up in the CRLs, and a CA without
    /// one has revoked nothing.
    ///
    /// # Errors
    /// There is no usable CA, or a CRL cannot be parsed.
    pub fn trust(&mut self, authorities: &[Vec<u8>], crls: &[Vec<u8>]) -> Result<(), VerifierBuilderError> {
        let roots = Roots::configured(authorities);
        let strict = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots.store), Arc::clone(&self.provider))
            .with_crls(crls.iter().cloned().map(CertificateRevocationListDer::from))
            .only_check_end_entity_revocation()
            .allow_unknown_revocation_status()
            .build()?;
        let crls = crls.to_vec();
        self.sets.push(CaSet { roots, crls, strict });
        Ok(())
    }

    /// Whether a completed handshake says nothing about the client's certificate.
    pub fn admits_invalid(&self) -> bool {
        self.admits_invalid
    }

    /// Verifies a chain.
    ///
    /// # Errors
    /// A set of CAs refuses it, or there is none.
    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        if self.sets.is_empty() {
            return Err(Violation::UnknownIssuer.into());
        }
        for set in &self.sets {
            if let Err(refusal) = set.strict.verify_client_cert(leaf, intermediates, now) {
                (set.roots).verify_refused(leaf, refusal, (Purpose::Client, now), &self.algorithms)?;
                set.check_revocation(leaf)?;
            }
        }
        Ok(())
    }
}

impl CaSet {
    /// The operator configured the CRLs, so one with the right issuer is believed without its signature.
    fn check_revocation(&self, der: &[u8]) -> Result<(), Violation> {
        let leaf = leaf::parse(der).ok_or(Violation::Malformed)?;
        for crl in &self.crls {
            let (_, crl) = CertificateRevocationList::from_der(crl).map_err(|_| Violation::Malformed)?;
            if crl.issuer().as_raw() == leaf.issuer().as_raw()
                && (crl.iter_revoked_certificates()).any(|revoked| *revoked.serial() == leaf.serial)
            {
                return Err(Violation::Revoked);
            }
        }
        Ok(())
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.sets.first().map_or(&[], |set| set.strict.root_hint_subjects())
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if !self.admits_invalid {
            self.verify(end_entity, intermediates, now)?;
        }
        Ok(ClientCertVerified::assertion())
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
