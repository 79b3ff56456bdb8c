//! Source address ACLs.

use std::net::IpAddr;

use crate::network::Network;

/// A source address ACL with longest-prefix matching.
///
/// It stores the sorted addresses at which the result flips, so a lookup is one binary search however the CIDRs nest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceFilter {
    /// The result for addresses below the first boundary.
    admits: bool,
    v4: Box<[u32]>,
    v6: Box<[u128]>,
}

/// A CIDR as an address range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Span {
    first: u128,
    /// The prefix length. Among ranges with the same start, the outermost sorts first.
    prefix: u8,
    last: u128,
    admits: bool,
}

impl SourceFilter {
    /// Builds a filter from CIDRs and their allow flags. `default` applies to addresses that match none.
    pub fn new(default: bool, networks: impl Iterator<Item = (Network, bool)>) -> SourceFilter {
        let (mut v4, mut v6) = (Vec::new(), Vec::new());
        for (network, admits) in networks {
            let (first, prefix) = network.parts();
            let spans = if first.is_ipv4() { &mut v4 } else { &mut v6 };
            let bits = |address: IpAddr| match address {
                IpAddr::V4(address) => u128::from(address.to_bits()),
                IpAddr::V6(address) => address.to_bits(),
            };
            spans.push(Span {
                first: bits(first),
                prefix,
                last: bits(network.last()),
                admits,
            });
        }
        let narrow = |change: u128| u32::try_from(change).ok();
        SourceFilter {
            admits: default,
            v4: changes(default, v4).into_iter().filter_map(narrow).collect(),
            v6: changes(default, v6).into(),
        }
    }

    /// The filter that admits the clients that both admit.
    pub fn intersection(&self, other: &SourceFilter) -> SourceFilter {
        fn merge<T: Copy + Ord>(lists: [&[T]; 2], mut admits: bool, at: impl Fn(T) -> bool) -> Box<[T]> {
            let mut points = lists.concat();
            points.sort_unstable();
            points.retain(|point| std::mem::replace(&mut admits, at(*point)) != admits);
            points.into()
        }
        let both = |client: IpAddr| self.admits(client) && other.admits(client);
        let admits = self.admits && other.admits;
        SourceFilter {
            admits,
            v4: merge([&self.v4, &other.v4], admits, |bits| both(IpAddr::V4(bits.into()))),
            v6: merge([&self.v6, &other.v6], admits, |bits| both(IpAddr::V6(bits.into()))),
        }
    }

    /// Whether the lowest address of a family is served, and the addresses at which the answer flips, ascending.
    pub fn boundaries(&self, is_ipv4: bool) -> (bool, Vec<IpAddr>) {
        let boundaries = match is_ipv4 {
            true => self.v4.iter().map(|bits| IpAddr::V4((*bits).into())).collect(),
            false => self.v6.iter().map(|bits| IpAddr::V6((*bits).into())).collect(),
        };
        (self.admits, boundaries)
    }

    /// Whether a client is served. IPv4-mapped addresses count as IPv4.
    pub fn admits(&self, client: IpAddr) -> bool {
        let changes = match client.to_canonical() {
            IpAddr::V4(client) => {
                let client = client.to_bits();
                self.v4.partition_point(|change| *change <= client)
            }
            IpAddr::V6(client) => {
                let client = client.to_bits();
                self.v6.partition_point(|change| *change <= client)
            }
        };
        self.admits != (changes % 2 == 1)
    }
}

/// The addresses at which the result flips, ascending. For IPv4, the caller drops any beyond the address space.
fn changes(default: bool, mut spans: Vec<Span>) -> Vec<u128> {
    spans.sort_unstable();
    let mut answers = Answers {
        default,
        list: Vec::new(),
    };
    // The ranges that contain the current address, longest prefix last.
    let mut open: Vec<Span> = Vec::new();
    for span in spans {
        answers.close(&mut open, Some(span.first));
        answers.push(span.first, span.admits);
        open.push(span);
    }
    answers.close(&mut open, None);
    answers.changes()
}

/// The result for each range, by start address.
struct Answers {
    default: bool,
    list: Vec<(u128, bool)>,
}

impl Answers {
    fn push(&mut self, from: u128, admits: bool) {
        match self.list.last_mut() {
            Some(last) if last.0 == from => last.1 = admits,
            Some(_) | None => self.list.push((from, admits)),
        }
    }

    /// Closes the ranges that end before `next`, or all. After each, the enclosing range's result applies.
    fn close(&mut self, open: &mut Vec<Span>, next: Option<u128>) {
        while let Some(span) = open.pop_if(|span| next.is_none_or(|next| span.last < next)) {
            let around = open.last().map_or(self.default, |span| span.admits);
            if let Some(after) = span.last.checked_add(1) {
                self.push(after, around);
            }
        }
    }

    fn changes(self) -> Vec<u128> {
        let mut present = self.default;
        let list = self.list.into_iter();
        let changed = list.filter(|(_, admits)| std::mem::replace(&mut present, *admits) != *admits);
        changed.map(|(from, _)| from).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(default: bool, networks: &[(&str, bool)]) -> SourceFilter {
        let networks = networks.iter();
        let read = networks.map(|(network, admits)| (network.parse().expect(network), *admits));
        SourceFilter::new(default, read)
    }

    fn admitted(filter: &SourceFilter, client: &str) -> bool {
        filter.admits(client.parse().expect(client))
    }

    #[test]
    fn longest_prefix_wins() {
        let filter = filter(
            true,
            &[
                ("10.1.2.0/24", true),
                ("10.0.0.0/8", false),
                ("10.1.0.0/16", false),
                ("10.1.2.7", false),
                ("2001:db8::/32", false),
                ("2001:db8:1::/48", true),
                ("255.255.255.255", false),
                ("::ffff:192.0.2.0/120", false),
            ],
        );
        for (client, expected) in [
            ("9.255.255.255", true),
            ("10.0.0.0", false),
            ("10.1.1.255", false),
            ("10.1.2.0", true),
            ("10.1.2.6", true),
            ("10.1.2.7", false),
            ("10.1.2.8", true),
            ("10.1.2.255", true),
            ("10.1.3.0", false),
            ("10.255.255.255", false),
            ("11.0.0.0", true),
            ("255.255.255.254", true),
            ("255.255.255.255", false),
            ("::ffff:10.1.2.7", false),
            ("192.0.2.255", false),
            ("192.0.3.0", true),
            ("2001:db7:ffff::", true),
            ("2001:db8::1", false),
            ("2001:db8:1::1", true),
            ("2001:db8:2::", false),
            ("2001:db9::", true),
        ] {
            assert_eq!(admitted(&filter, client), expected, "{client}");
        }
    }

    #[test]
    fn allow_all_and_deny_all() {
        let closed = filter(false, &[("0.0.0.0/0", true), ("::/0", false)]);
        assert!(admitted(&closed, "0.0.0.0") && admitted(&closed, "255.255.255.255"));
        assert!(!admitted(&closed, "::") && !admitted(&closed, "ffff::"));
        let edges = filter(
            true,
            &[("ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff", false), ("::", false)],
        );
        assert!(!admitted(&edges, "::") && admitted(&edges, "::1"));
        assert!(!admitted(&edges, "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff"));
        assert!(admitted(&edges, "ffff:ffff:ffff:ffff:ffff:ffff:ffff:fffe"));
    }

    /// Uses randomly nested CIDRs.
    #[test]
    fn lookup_matches_linear_search() {
        let mut state = 0x9e37_79b9_7f4a_7c15_u64;
        let mut next = |limit: u64| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state % limit
        };
        for round in 0..200 {
            let count = 1 + next(40);
            let mut networks: Vec<(Network, bool)> = Vec::new();
            for _ in 0..count {
                // Few addresses and long prefixes, so that CIDRs overlap.
                let (low, prefix, admits) = (next(64), 24 + next(9), next(2) == 0);
                let text = if next(2) == 0 {
                    format!("10.0.0.{low}/{prefix}")
                } else {
                    format!("2001:db8::{low:x}/{}", prefix + 96)
                };
                let network: Network = text.parse().expect("a network");
                if networks.iter().all(|(other, _)| other.parts() != network.parts()) {
                    networks.push((network, admits));
                }
            }
            let default = round % 2 == 0;
            let filter = SourceFilter::new(default, networks.iter().copied());
            for low in 0..=256_u32 {
                let v4 = std::net::Ipv4Addr::from_bits(0x0a00_0000 + low);
                let v6 = std::net::Ipv6Addr::from_bits((0x2001_0db8 << 96) + u128::from(low));
                for client in [IpAddr::from(v4), IpAddr::from(v6)] {
                    let around = networks.iter().filter(|(network, _)| network.contains(client));
                    let longest = around.max_by_key(|(network, _)| network.parts().1);
                    let expected = longest.map_or(default, |(_, admits)| *admits);
                    assert_eq!(filter.admits(client), expected, "{client} in {networks:?}");
                }
            }
        }
    }
}
