//! Table targets and their canonical form.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

/// The destination that a row selects.
///
/// Its identity is the address and port: never a position, a name, or the object it comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Target {
    /// An endpoint's address and port.
    Endpoint(SocketAddr),
    /// Rejects the share of an invalid backendRef. The index distinguishes the refs of a rule.
    Reject(u16),
}

impl Target {
    /// The form in which targets are compared and hashed: an IPv4-mapped IPv6 address becomes IPv4; scope id and flow
    /// label are dropped. [`Table::targets`](crate::Table::targets) holds targets in this form.
    pub fn canonical(self) -> Target {
        match self {
            Target::Endpoint(address) => Target::Endpoint(SocketAddr::new(address.ip().to_canonical(), address.port())),
            Target::Reject(index) => Target::Reject(index),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Endpoint(address) => write!(formatter, "{address}"),
            Target::Reject(index) => write!(formatter, "reject({index})"),
        }
    }
}

/// A target and its weight; weight 0 gets no row.
///
/// Only ratios matter: weights 1 and 2 give the same table as 50 and 100.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Weighted {
    /// The target.
    pub target: Target,
    /// Its share of the rows is this weight over the sum of all.
    pub weight: u64,
}

/// The hash input for one segment of a canonical target's probe sequence: segment number, kind, 16-byte address
/// (IPv4-mapped for IPv4) and port, all big-endian. A reject target has its index in the last address bytes. The input
/// is longer than any flow key.
pub(crate) fn identity(target: Target, segment: u32) -> [u8; 23] {
    let mut bytes = [0; 23];
    bytes[..4].copy_from_slice(&segment.to_be_bytes());
    match target {
        Target::Endpoint(address) => {
            bytes[4] = 1;
            let ip = match address.ip() {
                IpAddr::V4(ip) => ip.to_ipv6_mapped(),
                IpAddr::V6(ip) => ip,
            };
            bytes[5..21].copy_from_slice(&ip.octets());
            bytes[21..].copy_from_slice(&address.port().to_be_bytes());
        }
        Target::Reject(index) => {
            bytes[4] = 2;
            bytes[19..21].copy_from_slice(&index.to_be_bytes());
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(text: &str) -> Target {
        Target::Endpoint(text.parse().unwrap())
    }

    #[test]
    fn canonical_form_unmaps_ipv4_and_drops_scope() {
        assert_eq!(endpoint("[::ffff:10.0.0.1]:80").canonical(), endpoint("10.0.0.1:80"));
        assert_eq!(endpoint("[fe80::1%3]:80").canonical(), endpoint("[fe80::1]:80"));
        assert_eq!(Target::Reject(3).canonical(), Target::Reject(3));
    }

    #[test]
    fn hash_inputs_are_distinct() {
        let mut seen = std::collections::BTreeSet::new();
        for target in [
            endpoint("10.0.0.1:80"),
            endpoint("10.0.0.1:81"),
            endpoint("10.0.0.2:80"),
            endpoint("[fd00::1]:80"),
            endpoint("[::]:0"),
            Target::Reject(0),
            Target::Reject(1),
        ] {
            for segment in [0, 1] {
                assert!(seen.insert(identity(target, segment)), "{target} {segment}");
            }
        }
    }
}
