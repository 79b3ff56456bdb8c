//! Per-client limits and eviction.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use guideway_plan::plan::Rate;

use super::*;

const SECOND: u64 = 1_000_000;

fn booker(number: u32) -> ListenerClient {
    ListenerClient {
        scope: 1,
        client: Ipv4Addr::from_bits(0x7f00_0000 + number).into(),
    }
}

fn hash(number: u32) -> u64 {
    u64::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

fn rate(amount: u64, burst: u64) -> Bucket {
    Bucket::new(&Rate {
        amount,
        period: Duration::from_secs(1),
        burst,
    })
}

fn enter(table: &mut ClientTable<()>, number: u32, allowance: &Allowance, second: u64) -> Result<Key, Denied> {
    table.enter(booker(number), hash(number), allowance, Micros(second * SECOND))
}

#[test]
fn per_client_session_limit_is_enforced() {
    let mut table = ClientTable::new(10);
    let allowance = Allowance {
        sessions: Some(2),
        rate: None,
    };
    let first = enter(&mut table, 1, &allowance, 1).expect("the first");
    enter(&mut table, 1, &allowance, 1).expect("the second");
    assert_eq!(enter(&mut table, 1, &allowance, 1), Err(Denied::Sessions));
    enter(&mut table, 2, &allowance, 1).expect("another client");
    table.leave(first, 0, Micros(SECOND));
    let again = enter(&mut table, 1, &allowance, 1).expect("one has ended");
    table.leave(again, 0, Micros(SECOND));
    table.leave(first, 0, Micros(SECOND));
    assert_eq!(table.len(), 1, "the first client's entry is removed");
    // Each listener tracks a client separately.
    let other = ListenerClient { scope: 2, ..booker(2) };
    let limit = Allowance {
        sessions: Some(1),
        rate: None,
    };
    table
        .enter(other, hash(2), &limit, Micros(0))
        .expect("another listener");
}

#[test]
fn entry_lives_until_bucket_refills() {
    let mut table = ClientTable::new(10);
    let allowance = Allowance {
        sessions: None,
        rate: Some(rate(1, 3)),
    };
    for _ in 0..3 {
        let place = enter(&mut table, 1, &allowance, 10).expect("within the burst");
        table.leave(place, 0, Micros(10 * SECOND));
    }
    assert_eq!(enter(&mut table, 1, &allowance, 10), Err(Denied::Rate));
    assert!(!table.expire(Micros(12 * SECOND), 9));
    assert_eq!(table.len(), 1);
    let place = enter(&mut table, 1, &allowance, 12).expect("two tokens have refilled");
    assert!(!table.expire(Micros(99 * SECOND), 9), "a live one stays");
    assert_eq!(table.len(), 1);
    table.leave(place, 0, Micros(12 * SECOND));
    assert!(!table.expire(Micros(14 * SECOND), 9));
    assert!(table.is_empty());
}

#[test]
fn source_flood_evicts_own_entries() {
    const CAPACITY: usize = 100;
    let mut table = ClientTable::new(CAPACITY);
    let allowance = Allowance {
        sessions: Some(50),
        rate: Some(rate(1, 20)),
    };
    // One client exhausts its rate and another holds a session; both then stay quiet.
    for _ in 0..20 {
        let place = enter(&mut table, 1, &allowance, 1).expect("within the burst");
        table.leave(place, 0, Micros(SECOND));
    }
    enter(&mut table, 2, &allowance, 1).expect("a session");
    for number in 10..50_010 {
        for _ in 0..2 {
            let place = enter(&mut table, number, &allowance, 1).expect("a new source");
            table.leave(place, 0, Micros(SECOND));
        }
        assert!(table.len() <= CAPACITY + 1);
    }
    assert_eq!(enter(&mut table, 1, &allowance, 1), Err(Denied::Rate));
    assert!(table.find(booker(2), hash(2)).is_some());
    assert!(table.take_shed() > 49_000);
    assert_eq!(table.take_shed(), 0);
}

#[test]
fn client_data_lives_until_expiry() {
    let mut table: ClientTable<u32> = ClientTable::new(10);
    let nothing = Allowance::default();
    let place = table.enter(booker(1), hash(1), &nothing, Micros(0)).expect("enter");
    assert_eq!(table.kept(place, || 7), Some(7));
    table.leave(place, nanos(Micros(2 * SECOND)), Micros(SECOND));
    let place = table
        .enter(booker(1), hash(1), &nothing, Micros(SECOND))
        .expect("enter");
    assert_eq!(table.kept(place, || 8), Some(7));
    table.leave(place, nanos(Micros(2 * SECOND)), Micros(SECOND));
    assert!(!table.expire(Micros(2 * SECOND), 9));
    assert!(table.is_empty());
    assert_eq!(table.kept(place, || 9), None);
}

/// Compares random operations with an unbounded map.
#[test]
fn random_operations_match_reference_map() {
    let mut table: ClientTable<()> = ClientTable::new(1000);
    let bucket = rate(5, 10);
    let allowance = Allowance {
        sessions: Some(4),
        rate: Some(bucket),
    };
    let mut oracle: BTreeMap<u32, (u32, Full)> = BTreeMap::new();
    let mut live: Vec<(u32, Key)> = Vec::new();
    let mut state = 88_172_645_463_325_252_u64;
    for step in 0..50_000_u64 {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        let now = Micros(step * 3000);
        if state % 5 < 2 && !live.is_empty() {
            let place = usize::try_from((state >> 8) % live.len() as u64).expect("small");
            let (number, key) = live.swap_remove(place);
            table.leave(key, 0, now);
            oracle.get_mut(&number).expect("known").0 -= 1;
            continue;
        }
        let number = u32::try_from((state >> 20) % 60).expect("small");
        let (sessions, full) = oracle.entry(number).or_default();
        let expected = match bucket.take(*full, now, 1) {
            _ if *sessions >= 4 => Err(Denied::Sessions),
            None => Err(Denied::Rate),
            Some(after) => {
                (*sessions, *full) = (*sessions + 1, after);
                Ok(())
            }
        };
        let entered = table.enter(booker(number), hash(number), &allowance, now);
        live.extend(entered.ok().map(|key| (number, key)));
        assert_eq!(entered.map(drop), expected);
        table.expire(now, 2);
    }
    for (_, key) in live {
        table.leave(key, 0, Micros(1 << 40));
    }
    table.expire(Micros(1 << 40), usize::MAX);
    assert!(table.is_empty() && table.idle.len() == 0 && table.table.is_empty());
    assert_eq!(table.take_shed(), 0);
}

#[test]
fn slow_buckets_of_one_namespace_do_not_evict_the_clients_of_another() {
    let mut table: ClientTable<()> = ClientTable::new(10);
    let mut visit = |namespace, number, per_second| {
        let allowance = Allowance {
            sessions: None,
            rate: Some(rate(per_second, 1)),
        };
        let entered = table.enter_in(
            NamespaceId::of(namespace),
            booker(number),
            hash(number),
            &allowance,
            Micros(0),
        );
        entered.map(|place| table.leave(place, 0, Micros(0)))
    };
    assert_eq!(visit("calm", 0, 100), Ok(()));
    assert!((1..100).all(|number| visit("greedy", number, 1).is_ok()));
    assert_eq!(visit("calm", 0, 100), Err(Denied::Rate));
}
