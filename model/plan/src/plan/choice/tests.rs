//! Tests endpoint selection for every key kind and endpoint state.

use std::time::Duration;

use guideway_maglev::{Seed, TableSize, Target, Weighted};
use guideway_resources::meta::Uid;

use super::*;
use crate::plan::{PoolId, Upstream};

const KINDS: [KeyKind; 3] = [KeyKind::Relayed, KeyKind::Flow, KeyKind::Client];
const STANDINGS: [EndpointPhase; 6] = [
    EndpointPhase::Ready,
    EndpointPhase::Draining,
    EndpointPhase::Closing,
    EndpointPhase::Leaving,
    EndpointPhase::Down,
    EndpointPhase::Standby,
];

fn address(number: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, number], 1))
}

/// A table of endpoints; number 0 is the share of an invalid ref.
fn table(numbers: &[u8]) -> Arc<Table> {
    let weighted = numbers.iter().map(|number| Weighted {
        target: match number {
            0 => Target::Reject(0),
            number => Target::Endpoint(address(*number)),
        },
        weight: 1,
    });
    let weighted: Vec<Weighted> = weighted.collect();
    Arc::new(Table::build(TableSize::SMALLEST, Seed([7; 16]), &weighted).expect("few targets"))
}

fn entry(target: Target) -> Entry {
    match target {
        Target::Endpoint(address) => Entry::Endpoint {
            address,
            origin: String::new(),
            upstream: Arc::new(Upstream::default()),
            standing: EndpointPhase::Ready,
        },
        Target::Reject(_) => Entry::Reject { origin: String::new() },
    }
}

/// A pool whose active table has these endpoints, all ready.
fn pool(active: &[u8]) -> Pool {
    let table = table(active);
    let entries = table.targets().iter().map(|target| entry(*target)).collect();
    let id = PoolId {
        route: Uid("uid".to_owned()),
        rule: 0,
    };
    Pool::new(id, table, entries)
}

impl Pool {
    fn add_phase(&mut self, generation: u64, numbers: &[u8]) -> Phase {
        let table = table(numbers);
        let index = |target: &Target| {
            let found = self.entries.iter().position(|found| match (found, target) {
                (Entry::Endpoint { address, .. }, Target::Endpoint(wanted)) => address == wanted,
                (Entry::Reject { .. }, Target::Reject(_)) => true,
                _ => false,
            });
            let index = found.unwrap_or_else(|| {
                self.entries.push(entry(*target));
                self.entries.len() - 1
            });
            u16::try_from(index).expect("few entries")
        };
        let entries = table.targets().iter().map(index).collect();
        self.places = self.clone().indexed().places;
        Phase {
            generation,
            table,
            entries,
        }
    }

    fn preparing(mut self, numbers: &[u8]) -> Pool {
        let phase = self.add_phase(2, numbers);
        self.prepared = Some(phase);
        self
    }

    fn in_grace(mut self, numbers: &[u8]) -> Pool {
        let phase = self.add_phase(0, numbers);
        self.past.push(phase);
        self
    }

    fn standing_of(mut self, number: u8, standing: EndpointPhase) -> Pool {
        let index = usize::from(self.entry(address(number)).expect("an endpoint"));
        if let Entry::Endpoint { standing: stored, .. } = &mut self.entries[index] {
            *stored = standing;
        }
        self
    }

    fn chosen(&self, kind: KeyKind, hash: u64, pinned: Option<u8>) -> Result<(u8, Why), NoChoice> {
        let choice = self.choose(kind, hash, pinned.map(address))?;
        let number = (1..=9).find(|number| self.entry(address(*number)) == Some(choice.entry));
        Ok((number.expect("an endpoint"), choice.why))
    }
}

/// Finds a hash for which each table selects the given endpoint.
fn hash_where(wanted: &[(&[u8], u8)]) -> u64 {
    let tables: Vec<(Arc<Table>, Target)> = wanted
        .iter()
        .map(|(numbers, number)| {
            let target = match number {
                0 => Target::Reject(0),
                number => Target::Endpoint(address(*number)),
            };
            (table(numbers), target)
        })
        .collect();
    let says = |hash: u64| {
        tables.iter().all(|(table, wanted)| {
            let chosen = table.choose(hash).map(usize::from);
            chosen.is_some_and(|chosen| table.targets()[chosen] == *wanted)
        })
    };
    let mut hashes = (0..100_000_u64).map(|number| number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    hashes.find(|hash| says(*hash)).expect("a matching hash exists")
}

#[test]
fn pin_applies_depending_on_endpoint_state() {
    use EndpointPhase::{Closing, Down, Draining, Leaving, Ready, Standby};
    let hash = hash_where(&[(&[1, 2], 1)]);
    for kind in KINDS {
        for standing in STANDINGS {
            let pool = pool(&[1, 2]).standing_of(2, standing);
            let expected = match (kind, standing) {
                (KeyKind::Flow, Ready | Draining) | (KeyKind::Client, Ready) => (2, Why::Pin),
                // A standby endpoint keeps its pins only with `failback: Keep`, which this pool does not have.
                (KeyKind::Relayed, Ready | Draining | Closing | Leaving | Down | Standby)
                | (KeyKind::Flow, Closing | Leaving | Down | Standby)
                | (KeyKind::Client, Draining | Closing | Leaving | Down | Standby) => (1, Why::Table),
            };
            let chosen = pool.chosen(kind, hash, Some(2));
            assert_eq!(chosen, Ok(expected), "{kind:?} pinned to a {standing:?} endpoint");
        }
        let unknown = pool(&[1, 2]).chosen(kind, hash, Some(9));
        assert_eq!(unknown, Ok((1, Why::Table)));
    }
}

#[test]
fn unready_endpoint_is_skipped() {
    let hash = hash_where(&[(&[1, 2, 3], 1), (&[2, 3], 3)]);
    let along = {
        let table = table(&[1, 2, 3]);
        let next = table.candidates(hash).nth(1).expect("a second candidate");
        if table.targets()[usize::from(next)] == Target::Endpoint(address(2)) {
            2
        } else {
            3
        }
    };
    for kind in KINDS {
        for standing in [EndpointPhase::Draining, EndpointPhase::Leaving, EndpointPhase::Down] {
            let active = pool(&[1, 2, 3]).standing_of(1, standing);
            assert_eq!(active.chosen(kind, hash, None), Ok((along, Why::Leaving)));
            // The prepared table takes precedence over the next candidate.
            let preparing = active.clone().preparing(&[2, 3]);
            assert_eq!(preparing.chosen(kind, hash, None), Ok((3, Why::Leaving)));
            // But not if its endpoint has become unready too.
            let preparing = preparing.standing_of(3, standing);
            assert_eq!(preparing.chosen(kind, hash, None), Ok((2, Why::Leaving)));
            let none = preparing.standing_of(2, standing);
            assert_eq!(none.chosen(kind, hash, None), Err(NoChoice::NoEndpoint));
        }
    }
    assert_eq!(pool(&[]).chosen(KeyKind::Flow, hash, None), Err(NoChoice::NoEndpoint));
}

#[test]
fn invalid_ref_share_survives_endpoint_removal() {
    let pool = pool(&[0, 1]);
    let rejected = hash_where(&[(&[0, 1], 0)]);
    assert_eq!(pool.chosen(KeyKind::Relayed, rejected, None), Err(NoChoice::Rejected));
    // The pin predates the invalid ref, so it still applies.
    assert_eq!(pool.chosen(KeyKind::Flow, rejected, Some(1)), Ok((1, Why::Pin)));
    let hash = hash_where(&[(&[0, 1], 1), (&[0, 2], 0)]);
    let preparing = pool.preparing(&[0, 2]).standing_of(1, EndpointPhase::Leaving);
    assert_eq!(preparing.chosen(KeyKind::Flow, hash, None), Err(NoChoice::Rejected));
    // Without a prepared table the next endpoint is used, because this row never belonged to the invalid ref.
    let leaving = self::pool(&[0, 1, 2]).standing_of(1, EndpointPhase::Leaving);
    let hash = hash_where(&[(&[0, 1, 2], 1)]);
    assert_eq!(leaving.chosen(KeyKind::Flow, hash, None), Ok((2, Why::Leaving)));
}

#[test]
fn unknown_keys_use_lost_node_tables() {
    let (active, lost): (&[u8], &[u8]) = (&[1, 2], &[1, 3]);
    let moved = hash_where(&[(active, 2), (lost, 3)]);
    let same = hash_where(&[(active, 1), (lost, 1)]);
    let pool = pool(active).in_grace(lost);
    assert_eq!(pool.chosen(KeyKind::Relayed, moved, None), Ok((2, Why::Table)));
    for kind in [KeyKind::Flow, KeyKind::Client] {
        assert_eq!(pool.chosen(kind, moved, None), Ok((3, Why::Grace)));
        assert_eq!(pool.chosen(kind, same, None), Ok((1, Why::Table)));
        assert_eq!(pool.chosen(kind, moved, Some(1)), Ok((1, Why::Pin)));
        for standing in [EndpointPhase::Draining, EndpointPhase::Leaving, EndpointPhase::Down] {
            let gone = pool.clone().standing_of(3, standing);
            assert_eq!(gone.chosen(kind, moved, None), Ok((2, Why::Table)));
        }
        // The oldest table is tried first, and later ones only if it yields no endpoint.
        let twice = self::pool(active).in_grace(&[2, 4]).in_grace(lost);
        let hash = hash_where(&[(active, 2), (&[2, 4], 4), (lost, 3)]);
        assert_eq!(twice.chosen(kind, hash, None), Ok((4, Why::Grace)));
        let twice = twice.standing_of(4, EndpointPhase::Leaving);
        assert_eq!(twice.chosen(kind, hash, None), Ok((3, Why::Grace)));
    }
}

#[test]
fn pin_is_needed_when_tables_disagree() {
    let needs = |pool: &Pool, hash, number| {
        let [relayed, flow, client] = KINDS.map(|kind| pool.needs_pin(kind, hash, address(number)));
        assert!(!relayed, "proxied TCP needs no pin");
        assert_eq!(flow, client);
        flow
    };
    let (active, more, next): (&[u8], &[u8], &[u8]) = (&[1, 2], &[1, 2, 3], &[1, 3]);
    let moved = hash_where(&[(active, 2), (more, 3), (next, 3)]);
    let stays = hash_where(&[(active, 1), (more, 1), (next, 1)]);
    let steady = pool(active);
    assert!(!needs(&steady, moved, 2));
    assert!(needs(&steady, moved, 1), "it was redispatched");
    assert!(!needs(&steady, moved, 9), "unknown endpoint");
    let preparing = pool(active).preparing(more);
    assert!(!needs(&preparing, stays, 1));
    assert!(needs(&preparing, moved, 2), "it would move");
    assert!(needs(&preparing, moved, 3), "the active table disagrees");
    let preparing = pool(active).preparing(next);
    assert!(needs(&preparing, moved, 3), "endpoint 2 returns with the next table");
    assert!(needs(&preparing, moved, 2), "the prepared table disagrees");
    let leaving = preparing.clone().standing_of(2, EndpointPhase::Leaving);
    assert!(!needs(&leaving, moved, 2), "the session is rebalanced");
    assert!(needs(&leaving, moved, 3), "2 may come back");
    let draining = preparing.standing_of(2, EndpointPhase::Draining);
    assert!(needs(&draining, moved, 2), "a draining endpoint keeps its sessions");
    let emptied = pool(&[]).in_grace(&[2]).standing_of(2, EndpointPhase::Draining);
    assert!(needs(&emptied, moved, 2));
    let grace = pool(next).in_grace(active);
    assert!(needs(&grace, moved, 2), "the active table disagrees");
    assert!(needs(&grace, moved, 3), "the grace table disagrees");
    assert!(!needs(&grace, stays, 1));
    let refused = hash_where(&[(&[0, 1], 0)]);
    assert!(needs(&pool(&[0, 1]), refused, 1));
}

#[test]
fn always_replication_pins_every_entry() {
    let mut pool = pool(&[1, 2]);
    let hash = hash_where(&[(&[1, 2], 1)]);
    pool.affinity.replication = Replication::Always;
    assert!(pool.needs_pin(KeyKind::Client, hash, address(1)));
    assert!(
        !pool.needs_pin(KeyKind::Flow, hash, address(1)),
        "a flow is not an affinity entry"
    );
    let pool = pool.standing_of(1, EndpointPhase::Leaving);
    assert!(!pool.needs_pin(KeyKind::Client, hash, address(1)));
}

#[test]
fn flow_key_follows_affinity() {
    let mut pool = pool(&[1]);
    let socket = |protocol| SocketKey {
        protocol,
        address: crate::node::BindAddress::NodeDefault,
        port: 53,
    };
    let client = |text: &str| text.parse::<SocketAddr>().expect("an address");
    let key = |pool: &Pool, text| pool.flow_key(socket(Protocol::Udp), client(text));
    assert_ne!(key(&pool, "192.0.2.1:1"), key(&pool, "192.0.2.1:2"));
    assert_eq!(pool.key_kind(Protocol::Udp), KeyKind::Flow);
    assert_eq!(pool.key_kind(Protocol::Tcp), KeyKind::Relayed);
    pool.affinity.kind = AffinityKind::ClientIp {
        v4_prefix: 24,
        v6_prefix: 64,
        timeout: Duration::from_secs(1),
    };
    assert_eq!(key(&pool, "192.0.2.1:1"), key(&pool, "192.0.2.255:2"));
    assert_eq!(key(&pool, "192.0.2.1:1"), key(&pool, "[::ffff:192.0.2.9]:1"));
    assert_ne!(key(&pool, "192.0.2.1:1"), key(&pool, "192.0.3.1:1"));
    assert_eq!(key(&pool, "[2001:db8::1]:1"), key(&pool, "[2001:db8::2]:1"));
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        assert_eq!(pool.key_kind(protocol), KeyKind::Client);
    }
}
