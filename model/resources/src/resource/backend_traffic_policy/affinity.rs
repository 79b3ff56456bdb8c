//! `affinity` of a BackendTrafficPolicy: which endpoint the sessions of one client go to.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::format::is_label_value;
use crate::meta::is_default;
use crate::resource::time_span::DurationBounds;
use crate::resource::{BackendTrafficPolicySpec, GatewayDuration, UdpMode};
use crate::settings::{Affinity, AffinityKind, ForwardingMode, QuicSettings, Replication};
use crate::validation::FieldErrors;

/// The default affinity timeout: three hours, as for a Kubernetes Service.
const TIMEOUT: Duration = Duration::from_secs(3 * 3600);

/// Session affinity: which sessions go to the same endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackendAffinity {
    /// The affinity key.
    #[serde(rename = "type")]
    pub affinity_type: AffinityType,
    /// Prefix lengths and timeout of client-IP affinity; only with type ClientIP.
    #[serde(rename = "clientIP", skip_serializing_if = "Option::is_none")]
    pub client_ip: Option<ClientIpAffinity>,
    /// Which affinity entries are replicated to all nodes; Always only with type ClientIP.
    pub replication: AffinityReplication,
    /// The format of the endpoints' connection IDs; only with type QUIC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quic: Option<QuicAffinity>,
}

/// The affinity key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AffinityType {
    /// One connection or flow: client address and port.
    #[default]
    FiveTuple,
    /// All sessions of one client address or prefix.
    ClientIP,
    /// One QUIC connection, by its connection IDs, at any client address. QUIC listeners always do this.
    QUIC,
}

/// The format of the endpoints' QUIC connection IDs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QuicAffinity {
    /// Bytes of the unencrypted QUIC-LB server ID that follows the first byte of each connection ID. With it, connections
    /// survive deliberate migration. Default: connection IDs are opaque.
    #[serde(rename = "serverIDLength", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 15))]
    pub server_id_length: Option<u8>,
}

/// Prefix lengths and timeout of client-IP affinity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientIpAffinity {
    /// Prefix length that identifies an IPv4 client. With 0, all IPv4 clients stay on one endpoint.
    #[schemars(range(min = 0, max = 32))]
    pub ipv4_prefix_length: u8,
    /// Prefix length that identifies an IPv6 client. The default, 64, is the usual allocation of one household or host.
    #[schemars(range(min = 0, max = 128))]
    pub ipv6_prefix_length: u8,
    /// How long a client keeps its endpoint after its last session has ended. Default 3h.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<GatewayDuration>,
    /// Name of an affinity group. Routes whose policies in this namespace name the same group keep a client on one server (IP
    /// address) across their ports and protocols. Default: each listener port and protocol has its own affinity.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub group: Option<String>,
}

/// Which affinity entries are replicated to all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AffinityReplication {
    /// Only entries that differ from the Maglev table, or will differ after a pending change.
    #[default]
    OnChange,
    /// All entries: clients keep their endpoint through a node failure and later changes, at the cost of a Raft log write for each
    /// new client.
    Always,
}

impl Default for ClientIpAffinity {
    fn default() -> Self {
        ClientIpAffinity {
            ipv4_prefix_length: 32,
            ipv6_prefix_length: 64,
            timeout: None,
            group: None,
        }
    }
}

impl BackendAffinity {
    /// Converts to the data plane's settings.
    pub fn settings(&self) -> Affinity {
        let kind = match self.affinity_type {
            AffinityType::FiveTuple | AffinityType::QUIC => AffinityKind::FiveTuple,
            AffinityType::ClientIP => {
                let client = self.client_ip.clone().unwrap_or_default();
                AffinityKind::ClientIp {
                    v4_prefix: client.ipv4_prefix_length,
                    v6_prefix: client.ipv6_prefix_length,
                    timeout: client.timeout.as_ref().map_or(TIMEOUT, GatewayDuration::length),
                }
            }
        };
        Affinity {
            kind,
            replication: match self.replication {
                AffinityReplication::OnChange => Replication::OnChange,
                AffinityReplication::Always => Replication::Always,
            },
        }
    }

    pub(super) fn check(&self, path: &str, errors: &mut FieldErrors) {
        if self.quic.is_some() && self.affinity_type != AffinityType::QUIC {
            errors.forbidden(format!("{path}.quic"), "must only be set when type is QUIC");
        }
        if let Some(client) = &self.client_ip {
            DurationBounds::LAST.check(client.timeout.as_ref(), &format!("{path}.clientIP.timeout"), errors);
            if let Some(group) = &client.group
                && !is_label_value(group)
            {
                errors.invalid_text(
                    format!("{path}.clientIP.group"),
                    group,
                    "must be letters, digits, '-', '_' and '.', starting and ending with a letter or digit",
                );
            }
        }
        if self.affinity_type == AffinityType::ClientIP {
            return;
        }
        if !is_default(&self.client_ip) {
            errors.forbidden(
                format!("{path}.clientIP"),
                "must only be set when type is ClientIP, which keeps all sessions of a client together",
            );
        }
        if self.replication == AffinityReplication::Always {
            errors.forbidden(
                format!("{path}.replication"),
                "must only be Always when type is ClientIP: a single connection or flow has no affinity entry to replicate",
            );
        }
    }
}

impl BackendTrafficPolicySpec {
    pub(super) fn affinity_type(&self) -> AffinityType {
        let affinity = self.affinity.as_ref();
        affinity.map(|affinity| affinity.affinity_type).unwrap_or_default()
    }

    /// The data plane's settings, if the affinity is of type QUIC.
    pub fn quic_settings(&self) -> Option<QuicSettings> {
        let affinity = self.affinity.as_ref()?;
        (affinity.affinity_type == AffinityType::QUIC).then(|| QuicSettings {
            server_id_length: affinity.quic.as_ref().and_then(|quic| quic.server_id_length),
        })
    }

    /// Rejects the settings that cannot work with QUIC affinity.
    pub(super) fn check_quic(&self, errors: &mut FieldErrors) {
        if self.affinity_type() != AffinityType::QUIC {
            return;
        }
        for (is_broken, path, rule) in [
            (
                matches!(self.forwarding.mode, ForwardingMode::DirectReturn),
                "spec.forwarding.mode",
                "must be Proxy, NAT or Auto with QUIC affinity, because connection IDs are learned from replies",
            ),
            (
                self.udp.mode == Some(UdpMode::OneWay),
                "spec.udp.mode",
                "must not be OneWay with QUIC affinity, because QUIC servers reply",
            ),
            (
                self.udp.expected_replies.is_some(),
                "spec.udp.expectedReplies",
                "must not be set with QUIC affinity, because it would cut connections short",
            ),
        ] {
            if is_broken {
                errors.forbidden(path, rule);
            }
        }
    }
}
