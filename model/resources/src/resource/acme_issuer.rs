//! guideway.dev/v1alpha1 ACMEIssuer: an account at an ACME server (RFC 8555), and how its challenges are answered.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::GatewayDuration;
use super::rules::{Rules, check_endpoint_address};
use super::time_span::DurationBounds;
use crate::format;
use crate::meta::rules::NameRule;
use crate::meta::{Condition, ObjectMeta, Timestamp, is_default};
use crate::pem::authorities_of_pem;
use crate::validation::FieldErrors;

/// guideway.dev/v1alpha1 ACMEIssuer: an account at a certificate authority, from which ACMECertificates are ordered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AcmeIssuer {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Desired state.
    pub spec: AcmeIssuerSpec,
    /// Observed state, reported by the Raft leader.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: AcmeIssuerStatus,
}

/// `spec` of an ACMEIssuer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AcmeIssuerSpec {
    /// The https URL of the ACME directory.
    #[schemars(length(min = 1, max = 2048))]
    pub server: String,
    /// That you agree to the certificate authority's terms of service; must be true.
    pub terms_of_service_agreed: bool,
    /// The account's contact address.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 3, max = 254))]
    pub email: Option<String>,
    /// PEM CA certificates that verify the ACME server. Default: the system's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 65_536))]
    pub ca_bundle: Option<String>,
    /// The certificate profile to order. Default: the server's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub profile: Option<String>,
    /// Binds the new account to an existing one at the certificate authority.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external_account_binding: Option<ExternalAccountBinding>,
    /// How control of a name is proved.
    #[serde(default)]
    pub solver: AcmeSolver,
    /// Namespace of the account key, and of the Secrets that this issuer names. Default `default`.
    #[serde(default = "default_namespace")]
    #[schemars(length(min = 1, max = 63), regex(pattern = format::DNS_LABEL))]
    pub secret_namespace: String,
    /// Namespaces that may order names which no ExposurePolicy grants them. Default `[default]`.
    #[serde(default = "default_namespaces")]
    #[schemars(length(max = 256))]
    pub trusted_namespaces: Vec<String>,
    /// The wait after a first failure. It doubles with each further one, up to 6h. Default 2m.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub initial_backoff: Option<GatewayDuration>,
}

/// External account binding (RFC 8555, section 7.3.4).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExternalAccountBinding {
    /// The key identifier from the certificate authority.
    #[serde(rename = "keyID")]
    #[schemars(length(min = 1, max = 1024))]
    pub key_id: String,
    /// The Secret that has the base64url HMAC key under the key `secret`.
    #[schemars(length(min = 1, max = 253), regex(pattern = format::DNS_SUBDOMAIN))]
    pub secret_name: String,
}

/// How challenges are answered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AcmeSolver {
    /// The challenge type. Default TLS-ALPN-01.
    #[serde(rename = "type")]
    pub challenge_type: AcmeChallengeType,
    /// The port at which validation requests reach the nodes. Default 443 for TLS-ALPN-01, and 80 for HTTP-01.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub port: Option<u16>,
    /// For DNS-01: publishes records by dynamic update.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rfc2136: Option<Rfc2136>,
    /// For DNS-01: publishes records with the executable of this name in each node's `acme.hooks`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63), regex(pattern = format::DNS_LABEL))]
    pub hook: Option<String>,
    /// For DNS-01: name servers, as `IP:PORT`, that must all return the record before it is validated.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>", length(max = 16))]
    pub nameservers: Vec<SocketAddr>,
    /// For DNS-01: a further wait before validation. Default 60s without `nameservers`, and none with them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub propagation_delay: Option<GatewayDuration>,
}

/// An ACME challenge type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum AcmeChallengeType {
    /// A TLS handshake with the protocol `acme-tls/1` (RFC 8737).
    #[default]
    #[serde(rename = "TLS-ALPN-01")]
    TlsAlpn01,
    /// An HTTP request below `/.well-known/acme-challenge/`.
    #[serde(rename = "HTTP-01")]
    Http01,
    /// A TXT record at `_acme-challenge`. Wildcards and private addresses need it.
    #[serde(rename = "DNS-01")]
    Dns01,
}

/// Dynamic DNS updates (RFC 2136), signed with TSIG (RFC 8945).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rfc2136 {
    /// The primary name server, as `IP:PORT`. It is asked for each name's zone.
    #[schemars(with = "String")]
    pub server: SocketAddr,
    /// Name of the TSIG key.
    #[schemars(length(min = 1, max = 253), regex(pattern = format::DNS_NAME_INPUT))]
    pub tsig_key_name: String,
    /// Algorithm of the TSIG key. Default hmac-sha256.
    #[serde(default)]
    pub tsig_algorithm: TsigAlgorithm,
    /// The Secret that has the base64 TSIG key under the key `secret`.
    #[schemars(length(min = 1, max = 253), regex(pattern = format::DNS_SUBDOMAIN))]
    pub secret_name: String,
}

/// A TSIG algorithm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TsigAlgorithm {
    /// HMAC with SHA-256.
    #[default]
    HmacSha256,
    /// HMAC with SHA-384.
    HmacSha384,
    /// HMAC with SHA-512.
    HmacSha512,
}

/// `status` of an ACMEIssuer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AcmeIssuerStatus {
    /// `Ready`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// URL of the account, as the `accounturi` of a CAA record needs it.
    #[serde(rename = "accountURL", skip_serializing_if = "String::is_empty")]
    pub account_url: String,
    /// Set while registration fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff: Option<AcmeBackoff>,
}

/// The back-off after failed attempts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AcmeBackoff {
    /// Consecutive failures.
    pub failures: u32,
    /// Why the last attempt failed.
    pub last_error: String,
    /// When the next attempt starts.
    pub next_attempt_time: Timestamp,
    /// Identifies the configuration that failed. Another one is tried at once.
    pub configuration: String,
}

impl AcmeIssuer {
    /// The key of the HMAC or TSIG key in a Secret that an issuer names.
    pub const SECRET_KEY: &'static str = "secret";

    /// Maximum number of ACMEIssuers; a create beyond it is refused.
    pub const MAX: usize = 64;
}

impl AcmeIssuerSpec {
    /// `initialBackoff`, or its default.
    pub fn initial_backoff(&self) -> Duration {
        let backoff = self.initial_backoff.as_ref();
        backoff.map_or(Duration::from_secs(120), GatewayDuration::length)
    }
}

impl AcmeSolver {
    /// The port on which the nodes answer; `None` for DNS-01.
    pub fn port(&self) -> Option<u16> {
        match self.challenge_type {
            AcmeChallengeType::TlsAlpn01 => self.port.or(Some(443)),
            AcmeChallengeType::Http01 => self.port.or(Some(80)),
            AcmeChallengeType::Dns01 => None,
        }
    }

    /// `propagationDelay`, or its default.
    pub fn propagation_delay(&self) -> Duration {
        let default = Duration::from_secs(if self.nameservers.is_empty() { 60 } else { 0 });
        self.propagation_delay.as_ref().map_or(default, GatewayDuration::length)
    }

    fn check(&self, errors: &mut FieldErrors) {
        if self.challenge_type != AcmeChallengeType::Dns01 {
            let fields = [
                ("rfc2136", self.rfc2136.is_some()),
                ("hook", self.hook.is_some()),
                ("nameservers", !self.nameservers.is_empty()),
                ("propagationDelay", self.propagation_delay.is_some()),
            ];
            for (field, _) in fields.into_iter().filter(|(_, is_set)| *is_set) {
                errors.forbidden(
                    format!("spec.solver.{field}"),
                    "may only be set when type is DNS-01; remove it or change the type",
                );
            }
            return;
        }
        if self.port.is_some() {
            errors.forbidden("spec.solver.port", "DNS-01 uses no port of the nodes; remove it");
        }
        match (&self.rfc2136, &self.hook) {
            (None, None) => errors.required("spec.solver.rfc2136", "DNS-01 needs rfc2136 or hook"),
            (Some(_), Some(_)) => errors.forbidden("spec.solver.hook", "may not be set with rfc2136; remove one"),
            (Some(rfc2136), None) => check_server(rfc2136.server, "spec.solver.rfc2136.server", errors),
            (None, Some(_)) => {}
        }
        for (index, server) in self.nameservers.iter().enumerate() {
            check_server(*server, &format!("spec.solver.nameservers[{index}]"), errors);
        }
        DurationBounds::WAIT.check(self.propagation_delay.as_ref(), "spec.solver.propagationDelay", errors);
    }
}

impl fmt::Display for AcmeChallengeType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            AcmeChallengeType::TlsAlpn01 => "TLS-ALPN-01",
            AcmeChallengeType::Http01 => "HTTP-01",
            AcmeChallengeType::Dns01 => "DNS-01",
        })
    }
}

impl Rules for AcmeIssuer {
    // The name is a part of the name of the account's Secret.
    const NAMES: NameRule = NameRule::Label;

    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        let spec = &self.spec;
        if !is_https_url(&spec.server) {
            let rule = "must be an https URL without a user name, such as https://ca.example.com/directory";
            errors.invalid_text("spec.server", &spec.server, rule);
        }
        if !spec.terms_of_service_agreed {
            errors.required(
                "spec.termsOfServiceAgreed",
                "must be true; read the certificate authority's terms of service first",
            );
        }
        if let Some(email) = spec.email.as_deref().filter(|email| !is_email(email)) {
            errors.invalid_text("spec.email", email, "must be one address, such as ops@example.com");
        }
        if let Some(Err(problem)) = spec.ca_bundle.as_ref().map(|pem| authorities_of_pem(pem.as_bytes())) {
            errors.invalid_hidden("spec.caBundle", format_args!("{problem}; use PEM CA certificates"));
        }
        for (index, name) in spec.trusted_namespaces.iter().enumerate() {
            let field = format!("spec.trustedNamespaces[{index}]");
            format::check(format::DNS_LABEL, name, &field, errors);
        }
        DurationBounds::BACKOFF.check(spec.initial_backoff.as_ref(), "spec.initialBackoff", errors);
        spec.solver.check(errors);
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}

fn check_server(server: SocketAddr, field: &str, errors: &mut FieldErrors) {
    check_endpoint_address(server.ip(), field, errors);
    if server.port() == 0 {
        errors.invalid_text(field, &server.to_string(), "must have a port, usually 53");
    }
}

fn is_https_url(url: &str) -> bool {
    let authority = url.strip_prefix("https://").and_then(|rest| rest.split('/').next());
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"\"#<>\\^`{|}".contains(&byte);
    authority.is_some_and(|authority| !authority.is_empty() && !authority.contains('@')) && url.bytes().all(is_allowed)
}

fn is_email(text: &str) -> bool {
    let is_part = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_graphic() && !b"@,?:".contains(&b));
    text.split_once('@')
        .is_some_and(|(local, domain)| is_part(local) && is_part(domain))
}

fn default_namespace() -> String {
    "default".to_owned()
}

fn default_namespaces() -> Vec<String> {
    vec![default_namespace()]
}
