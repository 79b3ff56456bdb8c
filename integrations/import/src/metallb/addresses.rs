//! The addresses of a pool.

use std::net::{IpAddr, Ipv4Addr};

use guideway_resources::resource::AddressRange;
use ipnet::IpNet;

use super::documents::Resource;
use super::{items, text};
use crate::report::Problem;

/// `avoidBuggyIPs` needs a range for each /24. A pool that needs more is left out.
const MAX_RANGES: usize = 256;

/// The ranges, without the addresses that end in .0 and .255 if the pool avoids them.
pub(super) fn ranges(pool: &Resource) -> Result<Vec<AddressRange>, Problem> {
    let mut ranges = Vec::new();
    for entry in items(&pool.spec["addresses"]) {
        let entry = text(entry).replace(' ', "");
        let network = entry.parse::<IpNet>().ok().map(|network| network.trunc());
        let (first, last) = entry.split_once('-').unwrap_or((&entry, &entry));
        let bounds = network
            .map(|network| (network.network(), network.broadcast()))
            .or_else(|| Some((first.parse().ok()?, last.parse().ok()?)));
        match bounds {
            Some((IpAddr::V4(first), IpAddr::V4(last))) if pool.spec["avoidBuggyIPs"] == true => {
                let (first, last) = (first.to_bits(), last.to_bits());
                for block in (first >> 8..=last >> 8).take(MAX_RANGES + 1) {
                    let (low, high) = (first.max((block << 8) | 1), last.min((block << 8) | 254));
                    if low <= high {
                        ranges.push(format!("{}-{}", Ipv4Addr::from_bits(low), Ipv4Addr::from_bits(high)));
                    }
                }
            }
            Some(_) => ranges.push(network.map_or(entry.clone(), |network| network.to_string())),
            None => {
                return Err(Problem::new(
                    pool.line,
                    format!("{entry:?} is neither a CIDR nor a range FIRST-LAST"),
                ));
            }
        }
        if ranges.len() > MAX_RANGES {
            return Err(Problem::new(
                pool.line,
                format!("it needs more than {MAX_RANGES} ranges; make it smaller"),
            ));
        }
    }
    let parsed = ranges.into_iter().map(AddressRange::try_from);
    let parsed: Result<_, _> = parsed.collect();
    parsed.map_err(|error| Problem::new(pool.line, error.to_string()))
}
