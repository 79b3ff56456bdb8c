//! CIDRs in policies.

use std::borrow::Cow;
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::network::Network;

/// An address or a CIDR (RFC 4632). The original text is kept, so that it round-trips.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Cidr {
    text: Box<str>,
    network: Network,
}

/// Text that is neither an address nor a CIDR.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?}: must be an address such as 10.0.0.7, or a CIDR such as 10.0.0.0/8 or 2001:db8::/32")]
pub struct NotACidr {
    /// The text.
    pub text: String,
}

impl Cidr {
    /// The maximum length: an IPv6 address with an embedded IPv4 address and a prefix length.
    const MAX_LENGTH: usize = 49;

    /// The parsed CIDR.
    pub fn network(&self) -> Network {
        self.network
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl TryFrom<String> for Cidr {
    type Error = NotACidr;

    fn try_from(text: String) -> Result<Cidr, NotACidr> {
        match text.trim().parse() {
            Ok(network) => Ok(Cidr {
                text: text.trim().into(),
                network,
            }),
            Err(_) => Err(NotACidr { text }),
        }
    }
}

impl From<Cidr> for String {
    fn from(cidr: Cidr) -> String {
        cidr.text.into_string()
    }
}

impl JsonSchema for Cidr {
    fn schema_name() -> Cow<'static, str> {
        "CIDR".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "minLength": 2, "maxLength": Cidr::MAX_LENGTH })
    }
}
