//! Selects the server certificate by SNI.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

/// A usable certificate and its DNS names.
#[derive(Debug)]
pub(super) struct LoadedCertificate {
    pub(super) key: Arc<CertifiedKey>,
    /// Lower case; a wildcard begins with `*.`.
    pub(super) names: Vec<String>,
}

/// Prefers an exact name, then a wildcard, then the listener's first certificate. Among equal names, such as RSA and
/// ECDSA, it picks the first that the client supports.
#[derive(Debug)]
pub(super) struct Resolver {
    default: Arc<CertifiedKey>,
    named: BTreeMap<String, Vec<Arc<CertifiedKey>>>,
}

impl Resolver {
    /// `None` without certificates.
    pub(super) fn new(certificates: &[Arc<LoadedCertificate>]) -> Option<Resolver> {
        let default = Arc::clone(&certificates.first()?.key);
        let mut named: BTreeMap<String, Vec<Arc<CertifiedKey>>> = BTreeMap::new();
        // A single certificate is the choice for every name.
        for certificate in certificates.iter().filter(|_| certificates.len() > 1) {
            for name in &certificate.names {
                named
                    .entry(name.clone())
                    .or_default()
                    .push(Arc::clone(&certificate.key));
            }
        }
        Some(Resolver { default, named })
    }

    fn choose(&self, name: Option<&str>, schemes: &[SignatureScheme]) -> Arc<CertifiedKey> {
        let name = name.filter(|_| !self.named.is_empty());
        let exact = name.map(str::to_ascii_lowercase);
        // A wildcard stands for one label (RFC 9525, 6.3).
        let wildcard = exact
            .as_ref()
            .and_then(|name| name.split_once('.'))
            .map(|(_, parent)| format!("*.{parent}"));
        let candidates: Vec<&Arc<CertifiedKey>> = [exact, wildcard]
            .into_iter()
            .flatten()
            .filter_map(|name| self.named.get(&name))
            .flatten()
            .collect();
        let verifiable = candidates
            .iter()
            .find(|candidate| candidate.key.choose_scheme(schemes).is_some());
        verifiable
            .or(candidates.first())
            .map_or_else(|| Arc::clone(&self.default), |chosen| Arc::clone(chosen))
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.choose(hello.server_name(), hello.signature_schemes()))
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{PKCS_ECDSA_P256_SHA256, PKCS_ED25519};
    use rustls::pki_types::PrivateKeyDer;

    use super::*;

    fn served(algorithm: &'static rcgen::SignatureAlgorithm, names: &[&str]) -> Arc<LoadedCertificate> {
        let key = rcgen::KeyPair::generate_for(algorithm).expect("key");
        let key = PrivateKeyDer::try_from(key.serialize_der()).expect("DER");
        let key = rustls::crypto::aws_lc_rs::sign::any_supported_type(&key).expect("kind");
        Arc::new(LoadedCertificate {
            key: Arc::new(CertifiedKey::new(Vec::new(), key)),
            names: names.iter().map(|name| (*name).to_owned()).collect(),
        })
    }

    #[test]
    fn prefers_exact_then_wildcard_then_default() {
        let all: Vec<Arc<LoadedCertificate>> = [
            served(&PKCS_ECDSA_P256_SHA256, &["first.test"]),
            served(&PKCS_ECDSA_P256_SHA256, &["*.shop.test"]),
            served(&PKCS_ECDSA_P256_SHA256, &["pay.shop.test"]),
            served(&PKCS_ED25519, &["pay.shop.test"]),
        ]
        .into();
        let resolver = Resolver::new(&all).expect("certificates");
        let nistp = &[SignatureScheme::ECDSA_NISTP256_SHA256][..];
        let edwards = &[SignatureScheme::ED25519][..];
        let cases: [(Option<&str>, &[SignatureScheme], usize); 8] = [
            (None, nistp, 0),
            (Some("other.test"), nistp, 0),
            (Some("first.test"), nistp, 0),
            (Some("WWW.shop.test"), nistp, 1),
            (Some("a.b.shop.test"), nistp, 0),
            (Some("shop.test"), nistp, 0),
            (Some("pay.shop.test"), nistp, 2),
            (Some("pay.shop.test"), edwards, 3),
        ];
        for (name, schemes, index) in cases {
            let chosen = resolver.choose(name, schemes);
            assert!(Arc::ptr_eq(&chosen, &all[index].key), "{name:?}");
        }
        assert!(Resolver::new(&[]).is_none());
    }
}
