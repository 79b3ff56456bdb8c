//! Row storage, in the narrowest integer that can index the targets.

/// One index into a table's targets for each row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Rows {
    /// Up to 256 targets.
    Narrow(Box<[u8]>),
    Wide(Box<[u16]>),
}

impl Rows {
    pub(super) fn of(owners: Box<[u16]>, targets: usize) -> Rows {
        if targets > usize::from(u8::MAX) + 1 {
            return Rows::Wide(owners);
        }
        Rows::Narrow(owners.iter().map(|owner| owner.to_le_bytes()[0]).collect())
    }

    pub(super) fn get(&self, row: usize) -> Option<u16> {
        match self {
            Rows::Narrow(rows) => rows.get(row).copied().map(u16::from),
            Rows::Wide(rows) => rows.get(row).copied(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};

    use crate::{Seed, Table, TableSize, Target, Weighted};

    #[test]
    fn deferred_table_matches_shares_at_any_width() {
        for count in [1, 2, 256, 257] {
            let weighted = |port: u16| Weighted {
                target: Target::Endpoint(SocketAddr::from((Ipv4Addr::LOCALHOST, port))),
                weight: u64::from(port % 3 + 1),
            };
            let targets: Vec<Weighted> = (1..=count).map(weighted).collect();
            let table = Table::deferred(TableSize::DEFAULT, Seed([0; 16]), &targets).expect("a table");
            let shares = table.shares();
            assert!(!table.is_filled());
            let mut counted = vec![0; targets.len()];
            table.rows().iter().for_each(|owner| counted[usize::from(*owner)] += 1);
            assert_eq!(counted, shares);
            assert_eq!(table.is_filled(), count > 1);
        }
    }
}
