//! Trusted CAs, and the verification of leaves that the web PKI's rules exclude.

use std::sync::Arc;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{Error, RootCertStore};
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::{OID_PKCS1_MD5WITHRSAENC, OID_PKCS1_SHA1WITHRSA};
use x509_parser::x509::X509Version;

use crate::Violation;
use crate::leaf::{self, Purpose};
use crate::signature;

/// ecdsa-with-SHA1 (1.2.840.10045.4.1).
const ECDSA_WITH_SHA1: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 1];

/// The certificates that are trusted.
#[derive(Clone, Debug)]
pub struct Roots {
    pub(crate) store: Arc<RootCertStore>,
    /// DER of those that the operator configured; empty for the system's.
    configured: Arc<[Vec<u8>]>,
}

impl Roots {
    /// The system's CAs, to which the rules of the web PKI apply in full.
    pub fn system(store: Arc<RootCertStore>) -> Roots {
        Roots {
            store,
            configured: Arc::default(),
        }
    }

    /// Certificates in DER that the operator configured. Those that cannot be parsed are left out.
    pub fn configured(certificates: &[Vec<u8>]) -> Roots {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(certificates.iter().map(|der| CertificateDer::from(der.as_slice())));
        Roots {
            store: Arc::new(store),
            configured: certificates.into(),
        }
    }

    /// Whether nothing is trusted.
    pub fn is_empty(&self) -> bool {
        self.store.is_empty()
    }

    /// Whether a common name may stand in for a DNS name. Name constraints do not cover it, so it may not under them.
    pub(crate) fn allows_common_name(&self, intermediates: &[CertificateDer<'_>]) -> bool {
        let is_free = |der: &CertificateDer<'_>| leaf::parse(der).is_some_and(|found| is_unconstrained(&found));
        !self.configured.is_empty()
            && self.store.roots.iter().all(|root| root.name_constraints.is_none())
            && intermediates.iter().all(is_free)
    }

    /// Verifies a leaf that rustls refused with `refusal`. It passes if it is trusted itself, or if it is version 1 or marked as a CA
    /// and a configured CA signed it directly. Revocation and names are left to the caller.
    pub(crate) fn verify_refused(
        &self,
        der: &[u8],
        refusal: Error,
        (purpose, now): (Purpose, UnixTime),
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Error> {
        let Some(leaf) = leaf::parse(der).filter(|_| !self.configured.is_empty()) else {
            return Err(refusal);
        };
        if !self.configured.iter().any(|trusted| trusted == der) {
            if leaf.version() != X509Version::V1 && !leaf.is_ca() {
                return Err(refusal);
            }
            self.verify_issuer(&leaf, algorithms)?;
        }
        Ok(leaf::check(&leaf, purpose, now)?)
    }

    fn verify_issuer(
        &self,
        leaf: &X509Certificate<'_>,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Violation> {
        let all = self.configured.iter().filter_map(|der| leaf::parse(der));
        let issuers: Vec<X509Certificate<'_>> = all
            .filter(|issuer| issuer.subject().as_raw() == leaf.issuer().as_raw() && is_unconstrained(issuer))
            .collect();
        let is_signed_by = |issuer: &X509Certificate<'_>| {
            let signed = (leaf.tbs_certificate.as_ref(), leaf.signature_value.as_ref());
            signature::verifies(issuer.public_key().raw, signed, algorithms.all)
        };
        let algorithm = &leaf.signature_algorithm.algorithm;
        if issuers.iter().any(is_signed_by) {
            Ok(())
        } else if issuers.is_empty() && leaf.issuer().as_raw() != leaf.subject().as_raw() {
            Err(Violation::IndirectLeaf)
        } else if !issuers.is_empty()
            && ([OID_PKCS1_SHA1WITHRSA, OID_PKCS1_MD5WITHRSAENC].contains(algorithm)
                || algorithm.as_bytes() == ECDSA_WITH_SHA1)
        {
            Err(Violation::WeakSignature)
        } else {
            Err(Violation::UnknownIssuer)
        }
    }
}

fn is_unconstrained(certificate: &X509Certificate<'_>) -> bool {
    matches!(certificate.name_constraints(), Ok(None))
}
