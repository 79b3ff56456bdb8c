use std::collections::BTreeSet;

use guideway_maglev::{Seed, Table, TableSize, Target, Weighted};
use guideway_plan::flow::FlowKey;
use guideway_plan::node::{Incarnation, NodeId, Protocol};
use guideway_plan::pin::Holder;
use guideway_plan::plan::{Affinity, EndpointPhase, Entry, Phase, PoolId, Replication};
use guideway_plan::values::Uid;

use super::*;

const SEED: Seed = Seed([5; 16]);
const TIMEOUT: Duration = Duration::from_secs(60);

fn address(last: u8) -> SocketAddr {
    ([10, 0, 0, last], 80).into()
}

fn table(endpoints: &[u8]) -> Table {
    let weighted: Vec<Weighted> = endpoints
        .iter()
        .map(|last| Weighted {
            target: Target::Endpoint(address(*last)),
            weight: 1,
        })
        .collect();
    Table::build(TableSize::DEFAULT, SEED, &weighted).expect("table")
}

/// A pool with `endpoints` in its table, and `others` outside it.
fn pool(endpoints: &[u8], others: &[(u8, EndpointPhase)]) -> Pool {
    let known = endpoints.iter().map(|last| (*last, EndpointPhase::Ready));
    let entries = known
        .chain(others.iter().copied())
        .map(|(last, standing)| Entry::Endpoint {
            address: address(last),
            origin: String::new(),
            upstream: Arc::default(),
            standing,
        });
    let id = PoolId {
        route: Uid::default(),
        rule: 0,
    };
    let mut pool = Pool::new(id, Arc::new(table(endpoints)), entries.collect());
    pool.number = PoolNumber(7);
    pool.affinity = Affinity {
        kind: AffinityKind::ClientIp {
            v4_prefix: 32,
            v6_prefix: 64,
            timeout: TIMEOUT,
        },
        replication: Replication::OnChange,
    };
    pool
}

fn lookup(pool: &Pool, client: u32) -> Lookup<'_> {
    let ip = std::net::Ipv4Addr::from_bits(0x0a00_0000 + client);
    let flow = FlowKey::client_ip(Protocol::Tcp, 80, ip.into(), 32);
    let (key, hash) = (pool.pin_key(flow), flow.hash(SEED));
    Lookup { pool, key, hash }
}

fn seconds(seconds: u64) -> Micros {
    Micros(seconds * 1_000_000)
}

fn acquire(entries: &mut Affinities, pool: &Pool, client: u32, now: Micros) -> Result<(Choice, Option<Key>), NoChoice> {
    entries.acquire(lookup(pool, client), now, &Pins::default(), |choice| choice)
}

fn open_with(entries: &mut Affinities, pool: &Pool, client: u32, now: Micros, pins: &Pins) -> (SocketAddr, Why, Key) {
    let (choice, slot) = entries
        .acquire(lookup(pool, client), now, pins, |choice| choice)
        .expect("an endpoint");
    (
        pool.address(choice.entry).expect("an endpoint"),
        choice.why,
        slot.expect("an entry"),
    )
}

/// A session that begins while there are no pins.
fn open(entries: &mut Affinities, pool: &Pool, client: u32, now: Micros) -> (SocketAddr, Why, Key) {
    open_with(entries, pool, client, now, &Pins::default())
}

/// Makes `pool` the only one of the plan.
fn adopt(entries: &mut Affinities, pool: Option<&Pool>, pins: &Pins) {
    entries.pools = Arc::new(Pools::from_iter(pool.map(|pool| (pool.number, Arc::new(pool.clone())))));
    let mut from = Some(0);
    while let Some(start) = from {
        from = entries.scan(start, 50, pins);
    }
}

fn walk(entries: &mut Affinities, pool: &Pool) {
    adopt(entries, Some(pool), &Pins::default());
}

/// A pin table in which these endpoints of the pool keep their clients.
fn versioned(mut pins: Pins, endpoints: &[u8]) -> Pins {
    pins.set_client_pool(
        PoolNumber(7),
        Some((None, endpoints.iter().copied().map(address).collect())),
    );
    pins
}

fn commit(pins: &mut Pins, key: PinKey, endpoint: SocketAddr, replaces: u64) {
    let holder = Holder {
        node: NodeId(2),
        incarnation: Incarnation(1),
    };
    pins.compare_and_set(key, endpoint, replaces, holder, None);
}

fn other_than(endpoint: SocketAddr) -> SocketAddr {
    address(if endpoint == address(1) { 2 } else { 1 })
}

/// Applies pending pin changes and returns the number of pins.
fn needs(entries: &mut Affinities, record: &mut BTreeMap<PinKey, SocketAddr>) -> usize {
    for change in entries.moves.drain(..) {
        if let Some(from) = change.from {
            assert_eq!(record.remove(&change.key), Some(from));
        }
        if let Some(to) = change.to {
            assert_eq!(record.insert(change.key, to), None);
        }
    }
    record.len()
}

#[test]
fn entry_expires_after_last_session() {
    let (few, many) = (pool(&[1], &[]), pool(&[1, 2, 3, 4, 5, 6, 7, 8, 9], &[]));
    let mut entries = Affinities::new(1000);
    for client in 0..100 {
        let (first, why, one) = open(&mut entries, &few, client, seconds(0));
        assert_eq!((first, why), (address(1), Why::Table));
        let (second, why, two) = open(&mut entries, &many, client, seconds(1));
        assert_eq!((second, why), (address(1), Why::Affinity));
        entries.release(one, seconds(2));
        assert!(!entries.expire(seconds(500), 1000));
        entries.release(two, seconds(500));
        assert!(!entries.expire(seconds(559), 1000));
        let (third, why, three) = open(&mut entries, &many, client, seconds(559));
        assert_eq!((third, why), (address(1), Why::Affinity));
        entries.release(three, seconds(600));
    }
    assert_eq!(entries.len(), 100);
    // Expired but not yet removed.
    let whys: BTreeSet<Why> = (0..50)
        .map(|client| open(&mut entries, &many, client, seconds(660)).1)
        .collect();
    assert_eq!(whys, BTreeSet::from([Why::Table]));
    assert!(entries.expire(seconds(660), 20) && !entries.expire(seconds(660), 1000));
    assert_eq!(entries.len(), 50);
}

#[test]
fn full_table_evicts_oldest_idle_entry() {
    let pool = pool(&[1, 2, 3], &[]);
    let mut entries = Affinities::new(3);
    let places: Vec<Key> = (0..3)
        .map(|client| open(&mut entries, &pool, client, seconds(0)).2)
        .collect();
    // No entry is idle, so the next client is served without one.
    let (_, slot) = acquire(&mut entries, &pool, 9, seconds(1)).expect("an endpoint");
    assert_eq!((slot, entries.take_shed()), (None, 1));
    entries.release(places[1], seconds(2));
    entries.release(places[0], seconds(3));
    open(&mut entries, &pool, 9, seconds(4));
    assert_eq!((entries.len(), entries.take_shed(), entries.take_shed()), (3, 1, 0));
    assert_eq!(open(&mut entries, &pool, 0, seconds(5)).1, Why::Affinity);
    assert_eq!(entries.idle.len(), 0);
}

#[test]
fn full_table_evicts_from_the_largest_namespace() {
    let (calm, mut greedy) = (pool(&[1, 2], &[]), pool(&[1, 2], &[]));
    greedy.number = PoolNumber(8);
    let mut entries = Affinities::new(10);
    let namespaces = [(calm.number, "calm"), (greedy.number, "greedy")];
    entries.namespaces = Arc::new(namespaces.map(|(pool, name)| (pool, NamespaceId::of(name))).into());
    let mut visit = |pool, client, now| {
        let (_, why, place) = open(&mut entries, pool, client, now);
        entries.release(place, now);
        why
    };
    visit(&calm, 0, seconds(0));
    for client in 1..100 {
        visit(&greedy, client, seconds(1));
    }
    assert_eq!(visit(&calm, 0, seconds(2)), Why::Affinity);
}

#[test]
fn unready_endpoint_causes_reselection() {
    let before = pool(&[1], &[(2, EndpointPhase::Ready)]);
    for standing in [EndpointPhase::Draining, EndpointPhase::Leaving] {
        let mut entries = Affinities::new(10);
        let (_, _, one) = open(&mut entries, &before, 5, seconds(0));
        let after = pool(&[2], &[(1, standing)]);
        let (endpoint, why, two) = open(&mut entries, &after, 5, seconds(1));
        assert_eq!((endpoint, why), (address(2), Why::Table));
        // The session at the old endpoint ends: the client stays with the new one.
        entries.release(one, seconds(2));
        entries.release(two, seconds(3));
        assert_eq!(open(&mut entries, &after, 5, seconds(4)).1, Why::Affinity);
        assert_eq!(entries.len(), 1);
    }
    let mut entries = Affinities::new(10);
    let (_, _, one) = open(&mut entries, &before, 5, seconds(0));
    let none = pool(&[], &[(1, EndpointPhase::Draining)]);
    assert_eq!(acquire(&mut entries, &none, 5, seconds(1)), Err(NoChoice::NoEndpoint));
    entries.release(one, seconds(2));
    assert_eq!(open(&mut entries, &before, 5, seconds(3)).1, Why::Affinity);
}

#[test]
fn returning_endpoint_regains_no_clients() {
    let mut before = pool(&[1, 2], &[]);
    before.affinity.replication = Replication::Always;
    let standings = [
        EndpointPhase::Draining,
        EndpointPhase::Closing,
        EndpointPhase::Leaving,
        EndpointPhase::Down,
    ];
    for after in standings.map(|standing| pool(&[2], &[(1, standing)])) {
        let (mut entries, mut record) = (Affinities::new(10), BTreeMap::new());
        let at_first = |client: &u32| before.table.choose(lookup(&before, *client).hash) == Some(0);
        let clients: Vec<u32> = (0..100).filter(at_first).take(2).collect();
        let places = [0, 1].map(|place| open(&mut entries, &before, clients[place], seconds(0)).2);
        entries.release(places[0], seconds(1));
        walk(&mut entries, &before);
        assert_eq!((entries.len(), needs(&mut entries, &mut record)), (2, 2));
        walk(&mut entries, &after);
        assert_eq!((entries.len(), needs(&mut entries, &mut record)), (1, 0));
        walk(&mut entries, &before);
        entries.release(places[1], seconds(2));
        assert_eq!((entries.len(), needs(&mut entries, &mut record)), (0, 0));
    }
}

#[test]
fn outage_that_the_plans_missed_ends_an_entry() {
    let (old, new) = (pool(&[1], &[]), pool(&[2], &[(1, EndpointPhase::Ready)]));
    let (mut entries, mut record) = (Affinities::new(10), BTreeMap::new());
    let pins = versioned(Pins::default(), &[1, 2]);
    let (_, _, slot) = open_with(&mut entries, &old, 1, seconds(0), &pins);
    entries.release(slot, seconds(0));
    adopt(&mut entries, Some(&new), &pins);
    assert_eq!(needs(&mut entries, &mut record), 1);
    let pins = versioned(versioned(pins, &[2]), &[1, 2]);
    entries.follow_pin(lookup(&new, 1), &pins);
    assert_eq!((entries.len(), needs(&mut entries, &mut record)), (0, 0));
}

#[test]
fn commit_overwrites_the_entry() {
    let mut pool = pool(&[1, 2], &[]);
    pool.affinity.replication = Replication::Always;
    let (mut entries, mut record, mut pins) = (
        Affinities::new(10),
        BTreeMap::new(),
        versioned(Pins::default(), &[1, 2]),
    );
    adopt(&mut entries, Some(&pool), &pins);
    let (own, ..) = open_with(&mut entries, &pool, 1, seconds(0), &pins);
    let key = lookup(&pool, 1).key;
    commit(&mut pins, key, other_than(own), 0);
    entries.follow_pin(lookup(&pool, 1), &pins);
    needs(&mut entries, &mut record);
    assert_eq!(record, BTreeMap::from([(key, other_than(own))]));
    // It outlasts the pin.
    assert_eq!(open(&mut entries, &pool, 1, seconds(1)).0, other_than(own));
}

#[test]
fn redispatch_replaces_only_the_pin_that_it_knew() {
    let pool = pool(&[1, 2, 3], &[]);
    let (mut entries, mut pins) = (Affinities::new(10), versioned(Pins::default(), &[1, 2, 3]));
    let key = lookup(&pool, 1).key;
    commit(&mut pins, key, address(1), 0);
    adopt(&mut entries, Some(&pool), &pins);
    let (_, _, slot) = open_with(&mut entries, &pool, 1, seconds(0), &pins);
    entries.redispatch(slot, [address(1), address(2)], &pins);
    let (endpoint, version) = (address(2), pins.last_serial());
    assert_eq!(entries.replacements, [Replacement { key, endpoint, version }]);
    assert_eq!(open_with(&mut entries, &pool, 1, seconds(1), &pins).0, address(2));
    commit(&mut pins, key, address(3), version);
    assert_eq!(open_with(&mut entries, &pool, 1, seconds(2), &pins).0, address(3));
    // A session that began before that moves nothing.
    entries.redispatch(slot, [address(1), address(2)], &pins);
    assert_eq!(open_with(&mut entries, &pool, 1, seconds(3), &pins).0, address(3));
}

#[test]
fn pins_track_table_differences() {
    const CLIENTS: u32 = 400;
    let old = pool(&[1, 2], &[]);
    let mut both = pool(&[1, 2], &[(3, EndpointPhase::Ready)]);
    both.prepared = Some(Phase {
        generation: 2,
        table: Arc::new(table(&[1, 2, 3])),
        entries: vec![0, 1, 2],
    });
    let new = pool(&[1, 2, 3], &[]);
    let mut record = BTreeMap::new();
    let mut entries = Affinities::new(1000);
    let places: Vec<(u32, Key)> = (0..CLIENTS)
        .map(|client| (client, open(&mut entries, &old, client, seconds(0)).2))
        .collect();
    assert_eq!(needs(&mut entries, &mut record), 0);
    let moving: BTreeSet<PinKey> = (0..CLIENTS)
        .map(|client| lookup(&both, client))
        .filter(|lookup| both.table.choose(lookup.hash) != new.table.choose(lookup.hash))
        .map(|lookup| lookup.key)
        .collect();
    assert!((CLIENTS as usize / 4..CLIENTS as usize / 2).contains(&moving.len()));
    walk(&mut entries, &both);
    needs(&mut entries, &mut record);
    assert_eq!(record.keys().copied().collect::<BTreeSet<_>>(), moving);
    // With the new table active, the same entries need pins until they expire.
    walk(&mut entries, &new);
    needs(&mut entries, &mut record);
    assert_eq!(record.keys().copied().collect::<BTreeSet<_>>(), moving);
    for (_, place) in &places[..100] {
        entries.release(*place, seconds(1));
    }
    assert!(!entries.expire(seconds(61), 1000));
    let left: BTreeSet<PinKey> = (100..CLIENTS)
        .map(|client| lookup(&new, client).key)
        .filter(|key| moving.contains(key))
        .collect();
    needs(&mut entries, &mut record);
    assert_eq!(record.keys().copied().collect::<BTreeSet<_>>(), left);
    // Back to the old table: nothing differs.
    walk(&mut entries, &old);
    assert_eq!(needs(&mut entries, &mut record), 0);
    // Removing the pool leaves only entries with sessions, and no pins.
    entries.release(places[200].1, seconds(62));
    walk(&mut entries, &both);
    adopt(&mut entries, None, &Pins::default());
    assert_eq!(needs(&mut entries, &mut record), 0);
    assert_eq!(entries.len(), 299);
}

#[test]
fn replication_always_pins_every_entry() {
    let mut always = pool(&[1, 2], &[]);
    always.affinity.replication = Replication::Always;
    let mut record = BTreeMap::new();
    let mut entries = Affinities::new(10);
    let places: Vec<Key> = (0..10)
        .map(|client| open(&mut entries, &always, client, seconds(0)).2)
        .collect();
    assert_eq!(needs(&mut entries, &mut record), 10);
    entries.release(places[0], seconds(1));
    open(&mut entries, &always, 10, seconds(2));
    assert_eq!(needs(&mut entries, &mut record), 10);
    assert!(!record.contains_key(&lookup(&always, 0).key));
    entries.expire(seconds(61), 10);
    assert_eq!(needs(&mut entries, &mut record), 10);
    // A pin of another node is followed by a client that this node does not know.
    let pins = Pins::from_iter([(lookup(&always, 77).key, address(2))]);
    entries.release(places[1], seconds(3));
    let (endpoint, why, _) = open_with(&mut entries, &always, 77, seconds(3), &pins);
    assert_eq!((endpoint, why), (address(2), Why::Pin));
}

#[test]
fn pin_comes_before_an_entry() {
    let (pool, mut entries) = (pool(&[1, 2], &[]), Affinities::new(10));
    let (own, ..) = open(&mut entries, &pool, 1, seconds(0));
    let pins = Pins::from_iter([(lookup(&pool, 1).key, other_than(own))]);
    adopt(&mut entries, Some(&pool), &pins);
    assert_eq!(open_with(&mut entries, &pool, 1, seconds(2), &pins).0, other_than(own));
}

#[test]
fn conflicting_hold_requires_own_pin() {
    let (pool, mut record) = (pool(&[1], &[(2, EndpointPhase::Draining)]), BTreeMap::new());
    let mut entries = Affinities::new(10);
    let pins = Pins::from_iter([(lookup(&pool, 1).key, address(2))]);
    for client in 0..10 {
        assert_eq!(open_with(&mut entries, &pool, client, seconds(0), &pins).0, address(1));
    }
    assert_eq!(needs(&mut entries, &mut record), 1);
    walk(&mut entries, &pool);
    assert_eq!(needs(&mut entries, &mut record), 0);
}

/// After any sequence of operations, the reported pins match the entries and nothing leaks.
#[test]
fn random_operations_keep_indexes_consistent() {
    let mut always = pool(&[1, 2], &[(3, EndpointPhase::Draining)]);
    always.affinity.replication = Replication::Always;
    let leaving = pool(&[1], &[(2, EndpointPhase::Leaving)]);
    let pools_by_turn = [pool(&[1, 2, 3], &[]), leaving, always];
    let (mut entries, mut record) = (Affinities::new(40), BTreeMap::new());
    let mut live: Vec<(Key, SocketAddr)> = Vec::new();
    let mut state = 88_172_645_463_325_252u64;
    for step in 0..30_000u64 {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        let now = Micros(step * 500_000);
        let pool = &pools_by_turn[usize::try_from(step / 500 % 3).expect("few")];
        let pick = usize::try_from((state >> 32) % 1000).expect("few");
        match state % 10 {
            0..=4 if live.len() < 60 => {
                let client = u32::try_from(pick % 100).expect("few");
                let (choice, slot) = acquire(&mut entries, pool, client, now).expect("an endpoint");
                live.extend(slot.zip(pool.address(choice.entry)));
            }
            5 | 6 if !live.is_empty() => {
                let (slot, from) = live[pick % live.len()];
                let to = address(u8::try_from(pick % 3 + 1).expect("few"));
                entries.redispatch(slot, [from, to], &Pins::default());
            }
            7 | 8 if !live.is_empty() => {
                let (place, _) = live.swap_remove(pick % live.len());
                entries.release(place, now);
            }
            9 => {
                entries.expire(now, 3);
                if pick.is_multiple_of(50) {
                    walk(&mut entries, pool);
                }
            }
            _ => {}
        }
        needs(&mut entries, &mut record);
        let clients: Vec<&Client> = (0..entries.clients.slots())
            .filter_map(|index| entries.clients.tenant(index))
            .collect();
        let count = |is: fn(&&&Client) -> bool| clients.iter().filter(is).count();
        assert!(clients.len() <= 40 && entries.table.len() == clients.len());
        assert_eq!(count(|client| client.needs_pin), record.len());
        assert!(
            clients
                .iter()
                .all(|client| !client.needs_pin || record.get(&client.key) == client.endpoint.as_ref())
        );
        assert_eq!(count(|client| client.sessions == 0), entries.idle.len());
        let sessions: u32 = clients.iter().map(|client| client.sessions).sum();
        assert_eq!(sessions as usize, live.len());
    }
    for (place, _) in live {
        entries.release(place, Micros(0));
    }
    adopt(&mut entries, None, &Pins::default());
    assert!(entries.is_empty() && entries.table.is_empty());
    assert_eq!(needs(&mut entries, &mut record), 0);
}
