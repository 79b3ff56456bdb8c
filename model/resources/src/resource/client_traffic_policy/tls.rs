//! The TLS handshake of listeners of protocol TLS.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::format;
use crate::resource::rules::repeated;
use crate::settings::StartTls;
use crate::validation::FieldErrors;

/// The longest protocol name (RFC 7301, 3.1).
const NAME_BYTES: usize = 255;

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
}

impl ClientTls {
    pub(super) fn check(&self, path: &str, errors: &mut FieldErrors) {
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
