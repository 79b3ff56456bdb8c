//! OpenSSL's lists of ciphers and curves, evaluated for those that Guideway has. The syntax is that of openssl-ciphers(1).

use guideway_resources::resource::{ClientTls, TlsVersion};

use crate::report::{Problem, Report, is_one_of};

/// The aliases that cover all of Guideway's cipher suites for TLS 1.2. Fedora's `PROFILE=SYSTEM` does so by default.
const COMMON_ALIASES: &str = "ALL DEFAULT HIGH ECDH ECDHE EECDH kECDHE kEECDH TLSv1.2 PROFILE=SYSTEM";
/// A part of a suite's name, and the aliases that cover such suites.
const ALIASES: [(&str, &str); 5] = [
    ("-RSA-", "aRSA"),
    ("-ECDSA-", "aECDSA ECDSA"),
    ("-AES128-", "AES AESGCM AES128 FIPS"),
    ("-AES256-", "AES AESGCM AES256 FIPS"),
    ("-CHACHA20-", "CHACHA20"),
];
/// Guideway's name of each curve, and OpenSSL's in lower case.
const CURVES: [(&str, &str); 4] = [
    ("P-256", "p-256 prime256v1 secp256r1"),
    ("P-384", "p-384 secp384r1"),
    ("X25519", "x25519"),
    ("X25519MLKEM768", "x25519mlkem768"),
];
const REMEDY: &str = "allow TLS 1.2 or later with ECDHE, AES-GCM and X25519 or P-256";

/// The allowed TLS versions, ciphers and curves. A list is `None` where it has OpenSSL's default.
pub(crate) struct Choices<'a> {
    pub(crate) line: usize,
    pub(crate) has_tls_12: bool,
    pub(crate) has_tls_13: bool,
    /// For TLS 1.2.
    pub(crate) ciphers: Option<&'a str>,
    /// For TLS 1.3.
    pub(crate) suites: Option<&'a str>,
    pub(crate) curves: Option<&'a str>,
}

impl Choices<'_> {
    /// The fields of a ClientTrafficPolicy's `tls`.
    pub(crate) fn for_clients(&self, report: &Report<'_>) -> Result<ClientTls, Problem> {
        let message = "clients need TLS 1.2 or later, with ECDHE and either AES-GCM or ChaCha20";
        report.warn_once(self.line, message);
        self.fields()
    }

    /// Guideway offers endpoints all that it has.
    pub(crate) fn check_for_endpoints(&self) -> Result<(), Problem> {
        if self.fields()? == ClientTls::default() {
            return Ok(());
        }
        Err(Problem::access(
            self.line,
            "a choice of TLS versions, ciphers or curves toward servers",
        ))
    }

    fn fields(&self) -> Result<ClientTls, Problem> {
        let nothing =
            |what: &str| Problem::new(self.line, format!("Guideway has none of the allowed {what}; {REMEDY}"));
        let mut fields = ClientTls::default();
        match (self.has_tls_12, self.has_tls_13) {
            (true, true) => {}
            (true, false) => fields.max_version = Some(TlsVersion::Tls12),
            (false, true) => fields.min_version = Some(TlsVersion::Tls13),
            (false, false) => return Err(nothing("TLS versions")),
        }
        for (version, list) in [
            (TlsVersion::Tls12, self.ciphers.filter(|_| self.has_tls_12)),
            (TlsVersion::Tls13, self.suites.filter(|_| self.has_tls_13)),
        ] {
            let Some(list) = list else { continue };
            let (allowed, refused): (Vec<_>, Vec<_>) =
                ClientTls::cipher_names(version).partition(|name| allows(list, name));
            if allowed.is_empty() {
                return Err(nothing("ciphers"));
            }
            if !refused.is_empty() {
                fields.ciphers.extend(allowed.into_iter().map(str::to_owned));
            }
        }
        if let Some(list) = self.curves.filter(|list| *list != "auto").map(str::to_ascii_lowercase) {
            let is_listed = |names: &str| {
                list.split([':', '/'])
                    .any(|name| is_one_of(name.trim_start_matches(['?', '*']), names))
            };
            let curves = CURVES.into_iter().filter(|(_, names)| is_listed(names));
            fields.ecdh_curves = curves.map(|(name, _)| name.to_owned()).collect();
            if fields.ecdh_curves.is_empty() {
                return Err(nothing("curves"));
            }
        }
        Ok(fields)
    }
}

/// Whether a cipher list contains a suite. `!` removes it for good, `-` until it is added again, and `+` only changes the order.
fn allows(list: &str, suite: &str) -> bool {
    let has_alias = |alias: &str| {
        let own = ALIASES.iter().filter(|(part, _)| suite.contains(part));
        let mut lists = own.map(|(_, aliases)| *aliases).chain([COMMON_ALIASES]);
        alias == suite || lists.any(|aliases| is_one_of(alias, aliases))
    };
    let mut is_allowed = false;
    for item in list.split([':', ',', ' ', ';']) {
        let aliases = item.trim_start_matches(['!', '-', '+']);
        let aliases = aliases.split('@').next().unwrap_or_default();
        if aliases.split('+').all(has_alias) {
            match item.chars().next() {
                Some('!') => return false,
                Some('-') => is_allowed = false,
                Some('+') => {}
                _ => is_allowed = true,
            }
        }
    }
    is_allowed
}
