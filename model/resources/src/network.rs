//! Networks in CIDR notation (RFC 4632).

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// A CIDR. IPv4-mapped IPv6 addresses count as IPv4.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Network {
    /// Keeps the host bits as they were written.
    net: IpNet,
}

/// Text that is not a CIDR.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be an address such as 10.0.0.7, or a CIDR such as 10.0.0.0/8 or 2001:db8::/32")]
pub struct NoNetwork;

impl Network {
    /// The network address and prefix length.
    pub fn parts(&self) -> (IpAddr, u8) {
        (self.net.network(), self.net.prefix_len())
    }

    /// Its last address.
    pub(crate) fn last(&self) -> IpAddr {
        self.net.broadcast()
    }

    /// Whether an address is in it.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.net.contains(&address.to_canonical())
    }
}

/// Parses `ADDRESS/LENGTH`. `IpNet`'s own parser differs on leading zeros, so both parts go through the standard library's.
pub(crate) fn parse_cidr(text: &str) -> Option<IpNet> {
    let (address, length) = text.split_once('/')?;
    IpNet::new(address.parse().ok()?, length.parse().ok()?).ok()
}

impl FromStr for Network {
    type Err = NoNetwork;

    fn from_str(text: &str) -> Result<Network, NoNetwork> {
        let single = text.parse::<IpAddr>().ok().map(IpNet::from);
        let written = single.or_else(|| parse_cidr(text)).ok_or(NoNetwork)?;
        let address = written.addr().to_canonical();
        // An IPv4-mapped address loses the 96 bits of `::ffff:0:0/96`.
        let mapped_bits = if address == written.addr() { 0 } else { 96 };
        let prefix = written.prefix_len().checked_sub(mapped_bits).ok_or(NoNetwork)?;
        let net = IpNet::new(address, prefix).map_err(|_| NoNetwork)?;
        Ok(Network { net })
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.net.addr(), self.net.prefix_len())
    }
}

impl TryFrom<String> for Network {
    type Error = NoNetwork;

    fn try_from(text: String) -> Result<Network, NoNetwork> {
        text.parse()
    }
}

impl From<Network> for String {
    fn from(network: Network) -> String {
        network.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contains_matches_by_prefix() {
        for (network, inside, outside) in [
            ("10.0.0.0/8", "10.255.0.1", "11.0.0.1"),
            ("10.1.2.3/8", "10.9.9.9", "::a01:203"),
            ("10.0.0.7", "::ffff:10.0.0.7", "10.0.0.8"),
            ("2001:db8::/32", "2001:db8:1::1", "2001:db9::1"),
            ("::ffff:10.0.0.0/104", "10.1.1.1", "11.1.1.1"),
            ("0.0.0.0/0", "255.255.255.255", "::1"),
            ("::/0", "::1", "1.1.1.1"),
        ] {
            let read: Network = network.parse().expect(network);
            assert!(read.contains(inside.parse().expect("an address")), "{network}");
            assert!(!read.contains(outside.parse().expect("an address")), "{network}");
            assert_eq!(read.to_string().parse(), Ok(read));
        }
    }

    #[test]
    fn display_keeps_host_bits_and_unmaps_ipv4() {
        for (text, shown) in [
            ("10.1.2.3/8", "10.1.2.3/8"),
            ("10.0.0.0/008", "10.0.0.0/8"),
            ("2001:DB8::1", "2001:db8::1/128"),
            ("::ffff:10.0.0.7", "10.0.0.7/32"),
            ("::ffff:10.0.0.0/96", "10.0.0.0/0"),
        ] {
            assert_eq!(text.parse::<Network>().expect(text).to_string(), shown);
        }
    }

    #[test]
    fn invalid_cidrs_are_rejected() {
        for text in [
            "",
            "10",
            "10.0.0.0/33",
            "10.0.0.0/",
            "::/129",
            "::ffff:1.2.3.4/95",
            "a/8",
            "010.0.0.0/8",
            "10.0.0.0/-1",
        ] {
            assert_eq!(text.parse::<Network>(), Err(NoNetwork), "{text}");
        }
    }
}
