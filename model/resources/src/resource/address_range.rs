//! A range of IP addresses, as an IPAddressPool lists them.

use std::borrow::Cow;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpSubnets, Ipv4Subnets, Ipv6Subnets};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::network::Network;

/// A single address, a CIDR or `FIRST-LAST`. The text is kept as it was written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct AddressRange {
    text: Box<str>,
    first: IpAddr,
    last: IpAddr,
}

/// Text that is not an address range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?}: {rule}")]
pub struct InvalidAddressRange {
    /// The text.
    pub text: String,
    /// The rule that it breaks.
    pub rule: String,
}

impl AddressRange {
    /// The lowest address.
    pub fn first(&self) -> IpAddr {
        self.first
    }

    /// The highest address.
    pub fn last(&self) -> IpAddr {
        self.last
    }

    /// Whether the address is in the range.
    pub fn contains(&self, address: IpAddr) -> bool {
        (self.first..=self.last).contains(&address)
    }

    /// Whether the ranges share an address.
    pub fn overlaps(&self, other: &AddressRange) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// The addresses that both ranges have, if any.
    pub fn intersection(&self, other: &AddressRange) -> Option<AddressRange> {
        let (first, last) = (self.first.max(other.first), self.last.min(other.last));
        (first <= last).then(|| AddressRange {
            text: format!("{first}-{last}").into(),
            first,
            last,
        })
    }

    /// How many addresses it has; saturates.
    pub fn size(&self) -> u128 {
        (bits(self.last) - bits(self.first)).saturating_add(1)
    }

    /// Its addresses, ascending.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        (bits(self.first)..=bits(self.last)).map(|bits| self.address(bits))
    }

    /// The fewest CIDRs that cover exactly this range, each as address and prefix length.
    pub fn cidrs(&self) -> Vec<(IpAddr, u32)> {
        let subnets: IpSubnets = match (self.first, self.last) {
            (IpAddr::V4(first), IpAddr::V4(last)) => Ipv4Subnets::new(first, last, 0).into(),
            (first, last) => Ipv6Subnets::new(bits(first).into(), bits(last).into(), 0).into(),
        };
        subnets.map(|net| (net.addr(), net.prefix_len().into())).collect()
    }

    fn address(&self, bits: u128) -> IpAddr {
        same_family(self.first, bits)
    }
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

fn same_family(like: IpAddr, bits: u128) -> IpAddr {
    match like {
        IpAddr::V4(_) => Ipv4Addr::from_bits(u32::try_from(bits).unwrap_or(u32::MAX)).into(),
        IpAddr::V6(_) => Ipv6Addr::from_bits(bits).into(),
    }
}

fn bounds(text: &str) -> Result<(IpAddr, IpAddr), String> {
    let form = || "must be an address, a CIDR such as 192.0.2.96/28, or a range such as 192.0.2.100-192.0.2.109";
    let address = |text: &str| text.trim().parse::<IpAddr>().map(|ip| ip.to_canonical());
    if let Some((first, last)) = text.split_once('-') {
        let (first, last) = address(first).ok().zip(address(last).ok()).ok_or_else(form)?;
        if first.is_ipv4() != last.is_ipv4() || first > last {
            return Err("must go from a lower to a higher address of the same family".to_owned());
        }
        return Ok((first, last));
    }
    let network = text.trim().parse::<Network>().map_err(|_| form())?;
    let (first, prefix) = network.parts();
    let written = address(text.split('/').next().unwrap_or_default()).map_err(|_| form())?;
    // keepalived's 192.0.2.100/24 is one address, and must not become 256 unnoticed.
    if written != first {
        return Err(format!(
            "has host bits set: write {written} for one address, or {first}/{prefix} for the whole network"
        ));
    }
    Ok((first, network.last()))
}

impl TryFrom<String> for AddressRange {
    type Error = InvalidAddressRange;

    fn try_from(text: String) -> Result<AddressRange, InvalidAddressRange> {
        match bounds(&text) {
            Ok((first, last)) => Ok(AddressRange {
                text: text.into_boxed_str(),
                first,
                last,
            }),
            Err(rule) => Err(InvalidAddressRange { text, rule }),
        }
    }
}

impl From<IpAddr> for AddressRange {
    fn from(address: IpAddr) -> AddressRange {
        AddressRange {
            text: address.to_string().into(),
            first: address,
            last: address,
        }
    }
}

impl From<AddressRange> for String {
    fn from(range: AddressRange) -> String {
        range.text.into_string()
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text.trim())
    }
}

impl JsonSchema for AddressRange {
    fn schema_name() -> Cow<'static, str> {
        "AddressRange".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "minLength": 2, "maxLength": 100 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cidrs(text: &str) -> String {
        let range = AddressRange::try_from(text.to_owned()).expect(text);
        let cidrs = range.cidrs().into_iter().map(|(ip, length)| format!("{ip}/{length}"));
        cidrs.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_form_covers_its_addresses() {
        assert_eq!(cidrs("192.0.2.7"), "192.0.2.7/32");
        assert_eq!(cidrs("::ffff:192.0.2.7"), "192.0.2.7/32");
        assert_eq!(cidrs("2001:db8::100/124"), "2001:db8::100/124");
        assert_eq!(cidrs("::/0"), "::/0");
        assert_eq!(cidrs("0.0.0.0/0"), "0.0.0.0/0");
        assert_eq!(cidrs("0.0.0.0"), "0.0.0.0/32");
        assert_eq!(
            cidrs("255.255.255.253-255.255.255.255"),
            "255.255.255.253/32 255.255.255.254/31"
        );
        assert_eq!(
            cidrs("192.0.2.100 - 192.0.2.110"),
            "192.0.2.100/30 192.0.2.104/30 192.0.2.108/31 192.0.2.110/32"
        );
    }

    #[test]
    fn parse_errors_are_explained() {
        for (text, rule) in [
            ("192.0.2.100/24", "write 192.0.2.100 for one address"),
            ("192.0.2.9-192.0.2.1", "from a lower to a higher"),
            ("192.0.2.1-2001:db8::1", "same family"),
            ("192.0.2.100-109", "a range such as"),
            ("192.0.2.0/33", "a CIDR such as"),
        ] {
            let error = AddressRange::try_from(text.to_owned()).expect_err(text);
            assert!(error.rule.contains(rule), "{error}");
        }
    }
}
