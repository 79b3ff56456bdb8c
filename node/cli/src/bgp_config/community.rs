//! The values of `--community`.

use std::str::FromStr;

/// A BGP community.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Community {
    /// RFC 1997.
    Standard(u16, u16),
    /// RFC 8092.
    Large(u32, u32, u32),
}

/// A community for one pool, or for all.
#[derive(Clone, Debug)]
pub(super) struct PoolCommunity {
    pub(super) pool: Option<String>,
    community: Community,
}

impl FromStr for PoolCommunity {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<PoolCommunity, &'static str> {
        let (pool, value) = text
            .split_once('=')
            .map_or((None, text), |(pool, value)| (Some(pool.to_owned()), value));
        let community = parse(value).ok_or(
            "must be two numbers up to 65535 such as 64512:100, three up to 4294967295, no-export or no-advertise",
        )?;
        Ok(PoolCommunity { pool, community })
    }
}

fn parse(text: &str) -> Option<Community> {
    Some(match text.split(':').collect::<Vec<&str>>().as_slice() {
        ["no-export"] => Community::Standard(0xffff, 0xff01),
        ["no-advertise"] => Community::Standard(0xffff, 0xff02),
        [asn, value] => Community::Standard(asn.parse().ok()?, value.parse().ok()?),
        ["large", asn, first, second] | [asn, first, second] => {
            Community::Large(asn.parse().ok()?, first.parse().ok()?, second.parse().ok()?)
        }
        _ => return None,
    })
}

/// The distinct communities of a pool.
pub(super) fn of_pool(all: &[PoolCommunity], name: &str) -> Vec<Community> {
    let own = all
        .iter()
        .filter(|entry| entry.pool.as_ref().is_none_or(|pool| pool == name));
    let mut communities: Vec<Community> = own.map(|entry| entry.community).collect();
    communities.sort();
    communities.dedup();
    communities
}
