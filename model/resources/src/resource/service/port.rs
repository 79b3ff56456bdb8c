//! Ports of a Service.

use std::borrow::Cow;
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::meta::is_default;

/// One port of a Service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServicePort {
    /// Name; needed if there are several. EndpointSlice ports are matched by it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Transport protocol.
    #[serde(default)]
    pub protocol: IpProtocol,
    /// Application protocol of the port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_protocol: Option<String>,
    /// The port that routes name.
    #[schemars(range(min = 1))]
    pub port: u16,
    /// Port, or name of the port, of the endpoints; EndpointSlices carry the number that is used.
    #[serde(default, skip_serializing_if = "is_default")]
    pub target_port: IntOrString,
    /// Stored only; has no effect.
    #[serde(default, skip_serializing_if = "is_default")]
    pub node_port: u16,
}

impl ServicePort {
    /// The port of an ExternalName Service's endpoints: `targetPort` if it is a number, or else `port`.
    pub fn external_port(&self) -> u16 {
        match self.target_port {
            IntOrString::Int(number @ 1..) => u16::try_from(number).unwrap_or(self.port),
            IntOrString::Int(_) | IntOrString::String(_) => self.port,
        }
    }
}

/// Transport protocol of a Service or EndpointSlice port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum IpProtocol {
    /// TCP
    #[default]
    Tcp,
    /// UDP
    Udp,
    /// SCTP
    Sctp,
}

/// A number or a name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum IntOrString {
    /// A number.
    Int(i32),
    /// A name.
    String(String),
}

impl Default for IntOrString {
    fn default() -> Self {
        IntOrString::Int(0)
    }
}

impl fmt::Display for IntOrString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            IntOrString::Int(number) => number.fmt(f),
            IntOrString::String(name) => write!(f, "{name:?}"),
        }
    }
}

impl fmt::Display for IpProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            IpProtocol::Tcp => "TCP",
            IpProtocol::Udp => "UDP",
            IpProtocol::Sctp => "SCTP",
        })
    }
}

impl JsonSchema for IntOrString {
    fn schema_name() -> Cow<'static, str> {
        "IntOrString".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "format": "int-or-string", "oneOf": [{ "type": "integer" }, { "type": "string" }] })
    }
}
