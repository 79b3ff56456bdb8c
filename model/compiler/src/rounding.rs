//! Applies the [correction of rounding](guideway_plan::rounding) to the weights of a Maglev table.

use std::net::IpAddr;

use guideway_maglev::{Seed, Table, TableSize, Target, Weighted, hash};
use guideway_plan::rounding::corrected_slots;

/// Nothing here needs to be secret.
const SEED: Seed = Seed([0; 16]);

/// If the table of a list would be far from its weights, replaces them with numbers of rows. An endpoint with 0 stays in the pool and
/// keeps its sessions, but gets no new one.
pub(crate) fn correct(list: &mut [Weighted]) {
    let size = TableSize::DEFAULT;
    let weights = Vec::from_iter(list.iter().map(|weighted| weighted.weight));
    let rounded = || Table::deferred(size, SEED, list).ok().map(|table| table.shares());
    let Some(rows) = corrected_slots(&weights, size.rows(), rounded, |position| rank(list[position].target)) else {
        return;
    };
    for (weighted, rows) in list.iter_mut().zip(rows) {
        weighted.weight = rows as u64;
    }
}

/// Spreads the extra rows over the subnets. It ignores the port, so that the routes of an affinity group agree.
fn rank(target: Target) -> u64 {
    match target {
        Target::Endpoint(address) => match address.ip() {
            IpAddr::V4(ip) => hash(SEED, &ip.octets()),
            IpAddr::V6(ip) => hash(SEED, &ip.octets()),
        },
        Target::Reject(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};

    use super::*;

    /// Each group is a number of endpoints and the weight of each.
    fn list(groups: &[(usize, u64)]) -> Vec<Weighted> {
        let weights = (groups.iter()).flat_map(|(count, weight)| std::iter::repeat_n(*weight, *count));
        let weighted = |(weight, number): (u64, u32)| Weighted {
            target: Target::Endpoint(SocketAddr::from((Ipv4Addr::from(number), 80))),
            weight,
        };
        weights.zip(1..).map(weighted).collect()
    }

    #[test]
    fn endpoints_of_one_weight_get_their_share_together() {
        // 1 % in less than a row each, and 10.7 % in 1.4 rows each beside 11.7 rows each.
        for (groups, expected) in [([(5000, 1), (10, 49_500)], 656), ([(5000, 14), (5000, 117)], 7004)] {
            let mut list = list(&groups);
            correct(&mut list);
            let table = Table::build(TableSize::DEFAULT, SEED, &list).expect("a table");
            let is_light = |owner: &&u16| table.targets()[usize::from(**owner)] < list[5000].target;
            assert_eq!(table.rows().iter().filter(is_light).count(), expected);
        }
    }

    /// The weights are replicated state, and all nodes must build the same tables from them.
    #[test]
    fn corrected_weights_are_those_of_cluster_level_12() {
        let cases: [&[(usize, u64)]; 6] = [
            &[(5000, 1), (10, 49_500)],
            &[(5000, 117), (5000, 14)],
            &[(3, 7), (2000, 1), (1, 2), (40, 0), (700, 900), (2000, 1)],
            &[(4000, 1), (2, u64::MAX)],
            // The first is just within the tolerance.
            &[(17, 1), (1, 1_000_000_000)],
            &[(18, 1), (1, 1_000_000_000)],
        ];
        let digest = |groups: &[(usize, u64)]| {
            let mut list = list(groups);
            correct(&mut list);
            let bytes = list.iter().flat_map(|weighted| weighted.weight.to_le_bytes());
            hash(SEED, &Vec::from_iter(bytes))
        };
        let expected = [
            0x2922_8917_1dd8_0271,
            0x4933_19df_ca3f_1789,
            0x2d52_74b6_d4d6_117a,
            0x67c0_7508_95ea_9a85,
            0xe1a3_3b43_864d_0319,
            0x61c6_c1e1_890c_1fb8,
        ];
        assert_eq!(cases.map(digest), expected);
    }

    #[test]
    fn list_that_a_table_follows_closely_is_unchanged() {
        for groups in [&[(10_000, 3)][..], &[(1000, 100), (5, 10)], &[(3, 1), (100, 1_000_000)]] {
            let mut corrected = list(groups);
            correct(&mut corrected);
            assert_eq!(corrected, list(groups));
        }
    }
}
