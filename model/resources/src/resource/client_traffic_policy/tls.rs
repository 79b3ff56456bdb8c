//! The TLS handshake of listeners of protocol TLS.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::format;
use crate::resource::rules::repeated;
use crate::settings::{StartTls, TlsParameters};
use crate::validation::FieldErrors;

/// The longest protocol name (RFC 7301, 3.1).
const NAME_BYTES: usize = 255;
/// OpenSSL's names and IANA's code points, for TLS 1.2 and for TLS 1.3.
const CIPHERS: [&[(&str, u16)]; 2] = [
    &[
        ("ECDHE-ECDSA-AES128-GCM-SHA256", 0xc02b),
        ("ECDHE-ECDSA-AES256-GCM-SHA384", 0xc02c),
        ("ECDHE-ECDSA-CHACHA20-POLY1305", 0xcca9),
        ("ECDHE-RSA-AES128-GCM-SHA256", 0xc02f),
        ("ECDHE-RSA-AES256-GCM-SHA384", 0xc030),
        ("ECDHE-RSA-CHACHA20-POLY1305", 0xcca8),
    ],
    &[
        ("TLS_AES_128_GCM_SHA256", 0x1301),
        ("TLS_AES_256_GCM_SHA384", 0x1302),
        ("TLS_CHACHA20_POLY1305_SHA256", 0x1303),
    ],
];
const GROUPS: &[(&str, u16)] = &[
    ("P-256", 0x17),
    ("P-384", 0x18),
    ("X25519", 0x1d),
    ("X25519MLKEM768", 0x11ec),
];

/// The TLS handshake of listeners of protocol TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientTls {
    /// Application protocols (ALPN) in mode Terminate, the preferred one first, such as `h2` or `postgresql`. A client that offers
    /// none of them is served without ALPN. Default: none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub alpn_protocols: Vec<String>,
    /// The protocol whose clients may ask for TLS in plaintext before their ClientHello. Default: none.
    #[serde(rename = "startTLS", skip_serializing_if = "Option::is_none")]
    pub start_tls: Option<StartTls>,
    /// In mode Passthrough, clients that send something other than a ClientHello, or no whole one within the handshake timeout,
    /// take the route of this server name. Default: they are refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = format::DNS_NAME_INPUT))]
    pub plaintext_hostname: Option<String>,
    /// The lowest version in mode Terminate. Default: TLSv1.2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_version: Option<TlsVersion>,
    /// The highest version in mode Terminate. Default: TLSv1.3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_version: Option<TlsVersion>,
    /// The allowed cipher suites in mode Terminate, by OpenSSL's names, such as `ECDHE-RSA-AES256-GCM-SHA384` or
    /// `TLS_AES_256_GCM_SHA384`. A version of which none is listed keeps all of its own: AES-GCM and ChaCha20-Poly1305, with ECDHE.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub ciphers: Vec<String>,
    /// The allowed key exchange groups in mode Terminate. Default: `P-256`, `P-384`, `X25519` and `X25519MLKEM768`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub ecdh_curves: Vec<String>,
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TlsVersion {
    /// RFC 5246.
    #[serde(rename = "TLSv1.2")]
    Tls12,
    /// RFC 8446.
    #[serde(rename = "TLSv1.3")]
    Tls13,
}

impl ClientTls {
    /// The values of `ciphers` for a version.
    pub fn cipher_names(version: TlsVersion) -> impl Iterator<Item = &'static str> {
        CIPHERS[version as usize].iter().map(|(name, _)| *name)
    }

    /// Whether it limits the versions, ciphers or curves.
    pub fn sets_parameters(&self) -> bool {
        self.min_version.or(self.max_version).is_some() || !self.ciphers.is_empty() || !self.ecdh_curves.is_empty()
    }

    pub(super) fn parameters(&self) -> TlsParameters {
        let versions = [
            (self.min_version == Some(TlsVersion::Tls13)).then_some(0x0303),
            (self.max_version == Some(TlsVersion::Tls12)).then_some(0x0304),
        ];
        TlsParameters {
            refused_versions: versions.into_iter().flatten().collect(),
            refused_ciphers: CIPHERS.map(|known| unlisted(known, &self.ciphers)).concat(),
            refused_groups: unlisted(GROUPS, &self.ecdh_curves),
        }
    }

    pub(super) fn check(&self, path: &str, errors: &mut FieldErrors) {
        if (self.min_version, self.max_version) == (Some(TlsVersion::Tls13), Some(TlsVersion::Tls12)) {
            errors.invalid_text(format!("{path}.minVersion"), "TLSv1.3", "must not be above maxVersion");
        }
        for (field, names, known) in [
            ("ciphers", &self.ciphers, &CIPHERS.concat()[..]),
            ("ecdhCurves", &self.ecdh_curves, GROUPS),
        ] {
            let known = Vec::from_iter(known.iter().map(|(name, _)| *name));
            for (index, name) in names.iter().enumerate() {
                if !known.contains(&name.as_str()) {
                    let rule = format!("must be one of {}", known.join(", "));
                    errors.invalid_text(format!("{path}.{field}[{index}]"), name, &rule);
                }
            }
        }
        if self.plaintext_hostname.is_some() && self.start_tls.is_some() {
            errors.forbidden(
                format!("{path}.plaintextHostname"),
                "must not be set together with startTLS, which answers plaintext clients itself",
            );
        }
        for (index, name) in self.alpn_protocols.iter().enumerate() {
            if !(1..=NAME_BYTES).contains(&name.len())
                || !name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',')
            {
                errors.invalid_text(
                    format!("{path}.alpnProtocols[{index}]"),
                    name,
                    "must be one protocol name of 1 to 255 visible ASCII characters; list several as [h2, http/1.1]",
                );
            }
        }
        for (index, first) in repeated(&self.alpn_protocols) {
            errors.duplicate(
                format!("{path}.alpnProtocols[{index}]"),
                format_args!("it is {path}.alpnProtocols[{first}] too"),
            );
        }
    }
}

/// The code points that a list leaves out, if it names any of `known`.
fn unlisted(known: &[(&str, u16)], list: &[String]) -> Vec<u16> {
    let others = known
        .iter()
        .filter(|(name, _)| !list.iter().any(|listed| listed == name));
    let others = Vec::from_iter(others.map(|(_, code)| *code));
    if others.len() < known.len() { others } else { Vec::new() }
}
