//! PROXY protocol toward endpoints.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::meta::is_default;
use crate::settings::{ProxyOut, ProxyVersion};

/// PROXY protocol toward endpoints: a header with the client's address, at the start of a connection or in a datagram.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackendProxyProtocol {
    /// Protocol version. UDP supports only V2; with V1, datagrams have no header.
    pub version: BackendProxyVersion,
    /// Which datagrams of a UDP flow have a header. Default: the first, which may get lost.
    #[serde(default, skip_serializing_if = "is_default")]
    pub udp: BackendProxyUdp,
    /// Whether V2 headers include a CRC32C checksum. Default false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub checksum: bool,
}

/// A version of the PROXY protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum BackendProxyVersion {
    /// Text format, with the addresses.
    V1,
    /// Binary format, with the addresses, the server name, the protocol and the session name.
    V2,
}

/// Which datagrams of a UDP flow have a header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum BackendProxyUdp {
    /// Only the first datagram.
    #[default]
    FirstDatagram,
    /// Every datagram.
    EachDatagram,
}

impl BackendProxyProtocol {
    /// Converts to the data plane's settings.
    pub fn settings(&self) -> ProxyOut {
        ProxyOut {
            version: match self.version {
                BackendProxyVersion::V1 => ProxyVersion::V1,
                BackendProxyVersion::V2 => ProxyVersion::V2,
            },
            each_datagram: self.udp == BackendProxyUdp::EachDatagram,
            checksum: self.checksum,
        }
    }
}
