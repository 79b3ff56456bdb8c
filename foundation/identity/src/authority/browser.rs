//! The CA certificate for browsers, which would otherwise trust every member for every site.

use std::collections::BTreeSet;
use std::net::IpAddr;

use rcgen::{BasicConstraints, CidrSubnet, DnType, GeneralSubtree, IsCa, KeyUsagePurpose, NameConstraints};
use rustls_pki_types::UnixTime;

use super::{Authority, AuthorityError, LOOPBACK, base};
use crate::validity::{AUTHORITY_LIFE, Validity};

impl Authority {
    /// A certificate in PEM with this CA's key and subject, which vouches only for these names and addresses (RFC 5280, 4.2.1.10).
    /// Every node certificate also has `localhost` and the loopback addresses.
    ///
    /// # Errors
    /// The certificate could not be signed.
    pub fn for_browsers(
        &self,
        names: &BTreeSet<String>,
        addresses: &BTreeSet<IpAddr>,
        now: UnixTime,
    ) -> Result<String, AuthorityError> {
        let (_, own) = x509_parser::parse_x509_certificate(&self.certificate).map_err(AuthorityError::sign)?;
        let mut params = base(Validity::starting(now, AUTHORITY_LIFE))?;
        for name in own.subject().iter_common_name() {
            (params.distinguished_name).push(DnType::CommonName, name.as_str().map_err(AuthorityError::sign)?);
        }
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let names = names.iter().map(String::as_str).chain(["localhost"]);
        let hosts = (addresses.iter().chain(&LOOPBACK))
            .map(|address| CidrSubnet::from_addr_prefix(*address, if address.is_ipv4() { 32 } else { 128 }));
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: (names.clone().map(|name| GeneralSubtree::DnsName(name.to_owned())))
                .chain(hosts.map(GeneralSubtree::IpAddress))
                .collect(),
            // A name permits those below it too, and a node may be called `app` or `one`.
            excluded_subtrees: names.map(|name| GeneralSubtree::DnsName(format!(".{name}"))).collect(),
        });
        Ok(params.self_signed(self.key.pair()).map_err(AuthorityError::sign)?.pem())
    }
}
