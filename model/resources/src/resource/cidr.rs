//! CIDRs in policies.

use std::borrow::Cow;
use std::fmt::{self, Write};

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::network::Network;

/// An address or a CIDR (RFC 4632). Its text round-trips.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Cidr {
    network: Network,
    has_prefix_length: bool,
    /// Kept only if it is not in canonical form. An allocation for each entry of a blocklist would fragment the heap.
    text: Option<Box<str>>,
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
        match &self.text {
            Some(text) => f.write_str(text),
            None if self.has_prefix_length => write!(f, "{}", self.network),
            None => write!(f, "{}", self.network.parts().0),
        }
    }
}

impl TryFrom<String> for Cidr {
    type Error = NotACidr;

    fn try_from(text: String) -> Result<Cidr, NotACidr> {
        let trimmed = text.trim();
        let Ok(network) = trimmed.parse() else {
            return Err(NotACidr { text });
        };
        let canonical = Cidr {
            network,
            has_prefix_length: trimmed.contains('/'),
            text: None,
        };
        Ok(Cidr {
            text: (String::from(canonical.clone()) != trimmed).then(|| trimmed.into()),
            ..canonical
        })
    }
}

impl From<Cidr> for String {
    fn from(cidr: Cidr) -> String {
        let mut text = String::with_capacity(Cidr::MAX_LENGTH);
        write!(text, "{cidr}").expect("writing to a String cannot fail");
        text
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_round_trips_and_is_kept_only_if_it_is_not_canonical() {
        for (text, is_kept) in [
            ("10.0.0.7", false),
            ("10.0.0.7/32", false),
            ("10.1.2.3/8", false),
            ("2001:db8::1", false),
            ("2001:db8::/32", false),
            ("10.0.0.0/008", true),
            ("2001:DB8:0::1", true),
            ("::ffff:10.0.0.7", true),
            ("::ffff:10.0.0.0/104", true),
        ] {
            let cidr = Cidr::try_from(format!(" {text} ")).expect(text);
            assert_eq!(cidr.text.is_some(), is_kept, "{text}");
            assert_eq!(String::from(cidr), text);
        }
    }
}
