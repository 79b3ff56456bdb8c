//! PROXY protocol from load balancers in front of a listener.

use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::meta::is_default;
use crate::network::Network;
use crate::resource::GatewayDuration;
use crate::resource::time_span::DurationBounds;
use crate::settings::ProxyIn;
use crate::validation::FieldErrors;

/// The default timeout for a complete header, from accept.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The default maximum header size.
const MAX_HEADER_BYTES: u32 = 1024;

/// PROXY protocol, versions 1 and 2, from load balancers in front of a TCP or TLS listener.
///
/// Listeners that share a TLS port follow the strictest of their policies: a required header takes precedence over an optional
/// one, and that over none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientProxyProtocol {
    /// Whether connections without a header are also accepted. Connections from untrusted sources are then accepted too, and any
    /// header that they send is forwarded as ordinary data. Default false: they are closed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub optional: bool,
    /// Sources that may send a PROXY header: addresses such as 10.0.0.7 and CIDRs such as 10.0.0.0/8.
    #[serde(rename = "trustedCIDRs")]
    #[schemars(length(min = 1, max = 64))]
    pub trusted_cidrs: Vec<String>,
    /// Whether other sources are served too. Their header is read and discarded, so they keep their own address, as with nginx's
    /// `set_real_ip_from`. Default false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ignore_untrusted: bool,
    /// Timeout for the complete header, counted from accept. Default 5s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<GatewayDuration>,
    /// Maximum header size in bytes. Default 1024.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 232, max = 4096))]
    pub max_header_bytes: Option<u32>,
}

impl ClientProxyProtocol {
    /// Converts to the data plane's settings.
    pub fn settings(&self) -> Arc<ProxyIn> {
        let trusted = self.trusted_cidrs.iter();
        let limit = self.max_header_bytes.unwrap_or(MAX_HEADER_BYTES);
        Arc::new(ProxyIn {
            optional: self.optional,
            ignores_untrusted: self.ignore_untrusted,
            trusted: trusted.filter_map(|network| network.parse().ok()).collect(),
            timeout: self.timeout.as_ref().map_or(TIMEOUT, GatewayDuration::length),
            max_header_bytes: usize::try_from(limit).unwrap_or(usize::MAX),
        })
    }

    pub(super) fn check(&self, path: &str, errors: &mut FieldErrors) {
        for (index, network) in self.trusted_cidrs.iter().enumerate() {
            if let Err(problem) = network.parse::<Network>() {
                errors.invalid_text(format!("{path}.trustedCIDRs[{index}]"), network, problem);
            }
        }
        DurationBounds::WAIT.check(self.timeout.as_ref(), &format!("{path}.timeout"), errors);
    }
}
