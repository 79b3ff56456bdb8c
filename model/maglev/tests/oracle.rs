//! Differential tests against the published `maglev` crate, for equal weights.
//!
//! The probe sequences differ, so rows cannot be compared directly. The tests compare the paper's two guarantees: rows
//! per target, and the disruption of a removal.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hash, Hasher};
use std::net::{Ipv4Addr, SocketAddr};

use guideway_maglev::{Seed, Table, TableSize, Target, Weighted, disruption, hash};
use maglev::{ConsistentHasher, Maglev};

const SIZE: TableSize = TableSize::DEFAULT;
const SEEDS: u8 = 8;

#[test]
fn shares_match_reference_crate() {
    for count in [1, 3, 10, 50] {
        for seed in (0..SEEDS).map(|byte| Seed([byte; 16])) {
            let ours = ours(seed, &addresses(count));
            let theirs = theirs(seed, &addresses(count));
            let mut shares: BTreeMap<SocketAddr, usize> = BTreeMap::new();
            for owner in &theirs {
                *shares.entry(*owner).or_default() += 1;
            }
            let expected: Vec<usize> = shares.into_values().collect();
            assert_eq!(ours.shares(), expected, "{count} endpoints");
        }
    }
}

#[test]
fn removal_disruption_is_close_to_reference() {
    let (mut moved, mut reference_moved) = (0, 0);
    for seed in (0..SEEDS).map(|byte| Seed([byte; 16])) {
        let all = addresses(10);
        let rest = &all[1..];
        let change = disruption(&ours(seed, &all), &ours(seed, rest)).expect("equal sizes");
        moved += change.collateral;
        let pairs = theirs(seed, &all).into_iter().zip(theirs(seed, rest));
        reference_moved += pairs.filter(|(old, new)| old != new && *old != all[0]).count();
    }
    // Short segments add about 20% to the mean but improve the worst case: see `Walk`.
    assert!(moved > 0 && reference_moved > 0);
    assert!(
        2 * moved <= 3 * reference_moved,
        "{moved} rows here, {reference_moved} in the oracle"
    );
}

fn addresses(count: u32) -> Vec<SocketAddr> {
    let address = |index| SocketAddr::new(Ipv4Addr::from(0x0a00_0001 + index).into(), 80);
    (0..count).map(address).collect()
}

fn ours(seed: Seed, addresses: &[SocketAddr]) -> Table {
    let weighted = |address: &SocketAddr| Weighted {
        target: Target::Endpoint(*address),
        weight: 1,
    };
    let targets: Vec<Weighted> = addresses.iter().map(weighted).collect();
    Table::build(SIZE, seed, &targets).expect("distinct targets")
}

/// The owner of each row in the reference table. The crate hides its rows, so look up keys that hash to each row
/// number.
fn theirs(seed: Seed, addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let nodes = addresses.iter().map(|address| Key::Node(*address));
    let table = Maglev::with_capacity_and_hasher(nodes, SIZE.rows(), Keyed(seed));
    assert_eq!(table.capacity(), SIZE.rows());
    (0..SIZE.rows())
        .map(|row| match table.get(&Key::Row(row as u64)) {
            Some(Key::Node(address)) => *address,
            other => panic!("row {row} has {}", other.is_some()),
        })
        .collect()
}

#[derive(PartialEq, Eq)]
enum Key {
    Node(SocketAddr),
    Row(u64),
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            Key::Node(address) => state.write(address.to_string().as_bytes()),
            Key::Row(row) => state.write_u64(*row),
        }
    }
}

#[derive(Clone)]
struct Keyed(Seed);

impl BuildHasher for Keyed {
    type Hasher = KeyedHasher;

    fn build_hasher(&self) -> KeyedHasher {
        KeyedHasher {
            seed: self.0,
            bytes: Vec::new(),
            row: None,
        }
    }
}

struct KeyedHasher {
    seed: Seed,
    bytes: Vec<u8>,
    row: Option<u64>,
}

impl Hasher for KeyedHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    fn write_u64(&mut self, row: u64) {
        self.row = Some(row);
    }

    fn finish(&self) -> u64 {
        self.row.unwrap_or_else(|| hash(self.seed, &self.bytes))
    }
}
