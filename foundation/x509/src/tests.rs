//! Certificates that the relaxed rules must still reject. `chaos-tests/tests/tls/openssl_certificates.rs` has those that
//! they accept.

use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    KeyPair, NameConstraints, date_time_ymd,
};
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use super::*;

type Issuer = CertifiedIssuer<'static, KeyPair>;

fn params(common_name: &str, is_ca: bool) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    if is_ca {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    }
    params
}

fn self_signed(params: CertificateParams) -> Issuer {
    CertifiedIssuer::self_signed(params, KeyPair::generate().expect("key")).expect("certificate")
}

fn signed(params: CertificateParams, issuer: &Issuer) -> Issuer {
    CertifiedIssuer::signed_by(params, KeyPair::generate().expect("key"), issuer).expect("certificate")
}

fn trusting(issuer: &Issuer) -> Roots {
    Roots::configured(&[issuer.der().to_vec()])
}

fn violation(roots: Roots, chain: &[&Issuer]) -> Option<Violation> {
    let chain: Vec<CertificateDer<'_>> = chain.iter().map(|one| one.der().clone()).collect();
    let name = ServerName::try_from("db.example.test").expect("name");
    let verifier = ServerVerifier::new(&default_provider(), roots, Vec::new());
    let result = verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], UnixTime::now());
    result.err().map(|error| Violation::of(&error).expect("a violation"))
}

#[test]
fn trusted_leaf_is_still_validated() {
    let check = |change: fn(&mut CertificateParams)| {
        let mut params = params("db.example.test", true);
        change(&mut params);
        let leaf = self_signed(params);
        violation(trusting(&leaf), &[&leaf])
    };
    assert_eq!(check(|_| ()), None);
    assert_eq!(
        check(|leaf| leaf.not_after = date_time_ymd(2001, 1, 1)),
        Some(Violation::Expired)
    );
    assert_eq!(
        check(|leaf| leaf.not_before = date_time_ymd(3001, 1, 1)),
        Some(Violation::NotValidYet)
    );
    assert_eq!(
        check(|leaf| leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]),
        Some(Violation::WrongPurpose)
    );
    assert_eq!(
        check(|leaf| *leaf = params("other.example.test", true)),
        Some(Violation::WrongName)
    );
    assert_eq!(check(|leaf| *leaf = params("*.example.test", true)), None);
    assert_eq!(check(|leaf| *leaf = params("*.test", true)), Some(Violation::WrongName));
    let other_name = |leaf: &mut CertificateParams| {
        leaf.subject_alt_names = vec![rcgen::SanType::DnsName("other.test".try_into().expect("name"))];
    };
    assert_eq!(
        check(other_name),
        Some(Violation::WrongName),
        "a DNS name overrides the common name"
    );
}

#[test]
fn ca_name_alone_is_not_trusted() {
    let (real, forged) = (self_signed(params("ca", true)), self_signed(params("ca", true)));
    let leaf = |issuer| signed(params("db.example.test", true), issuer);
    assert_eq!(violation(trusting(&real), &[&leaf(&real)]), None);
    assert_eq!(
        violation(trusting(&real), &[&leaf(&forged), &forged]),
        Some(Violation::UnknownIssuer)
    );
}

#[test]
fn a_leaf_cannot_issue_certificates() {
    let root = self_signed(params("ca", true));
    let leaf = signed(params("other.test", false), &root);
    let issued = signed(params("db.example.test", true), &leaf);
    assert_eq!(
        violation(trusting(&root), &[&issued, &leaf]),
        Some(Violation::IndirectLeaf)
    );
}

#[test]
fn system_roots_and_name_constraints_get_no_relaxed_rule() {
    let root = self_signed(params("ca", true));
    let mut constrained = params("constrained", true);
    constrained.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName("other.test".to_owned())],
        excluded_subtrees: Vec::new(),
    });
    let constrained = signed(constrained, &root);
    for is_ca in [false, true] {
        let leaf = |issuer| signed(params("db.example.test", is_ca), issuer);
        assert!(violation(Roots::system(trusting(&root).store), &[&leaf(&root)]).is_some());
        assert!(violation(trusting(&constrained), &[&leaf(&constrained)]).is_some());
        assert!(violation(trusting(&root), &[&leaf(&constrained), &constrained]).is_some());
    }
}

#[test]
fn every_set_of_cas_must_accept_a_client() {
    let (one, other) = (self_signed(params("one", true)), self_signed(params("other", true)));
    let client = signed(params("client", false), &one);
    let mut verifier = ClientVerifier::new(&Arc::new(default_provider()), true, false);
    let accepts = |verifier: &ClientVerifier| verifier.verify(client.der(), &[], UnixTime::now()).is_ok();
    assert!(!accepts(&verifier));
    verifier.trust(&[one.der().to_vec()], &[]).expect("a CA");
    assert!(accepts(&verifier));
    verifier.trust(&[other.der().to_vec()], &[]).expect("a CA");
    assert!(!accepts(&verifier));
}
