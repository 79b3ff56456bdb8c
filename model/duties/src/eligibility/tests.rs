use std::time::Duration;

use super::*;

const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 100));
const PEER: NodeId = NodeId(2);
const WITNESS: NodeId = NodeId(3);

/// A node beside a peer and a witness. It holds a Layer 2 address with a single writer.
struct Bed {
    eligibility: Eligibility,
    facts: Facts,
    now: Instant,
    /// The peer's response, and the paths on which it arrives.
    offer: Offer,
    paths: Vec<Option<NodeId>>,
}

fn unreachable(routes: &str) -> BTreeSet<Fault> {
    routes.chars().map(|route| Fault::Unreachable(route.into())).collect()
}

impl Bed {
    fn new() -> Bed {
        let address = AddressFacts {
            needs_lease: true,
            has_owner: true,
            is_held: true,
            is_available: true,
            ..AddressFacts::default()
        };
        let peer = |serves| Peer {
            serves,
            is_live: true,
            ..Peer::default()
        };
        Bed {
            eligibility: Eligibility::default(),
            facts: Facts {
                addresses: [(ADDRESS, address)].into(),
                peers: [(PEER, peer(true)), (WITNESS, peer(false))].into(),
                ..Facts::default()
            },
            now: Instant::now(),
            offer: [ADDRESS, NODE].map(|address| (address, BTreeSet::new())).into(),
            paths: vec![None, Some(WITNESS)],
        }
    }

    fn address(&mut self) -> &mut AddressFacts {
        self.facts.addresses.get_mut(&ADDRESS).expect("the address")
    }

    /// The node and the peer cannot reach the routes with these letters.
    fn lose(&mut self, own: &str, peer: &str) {
        self.address().findings = Findings {
            faults: unreachable(own),
            possible: unreachable(own),
            serves_nothing: false,
        };
        self.offer.insert(ADDRESS, unreachable(peer));
    }

    fn run(&mut self, millis: u64) -> Verdict {
        let mut verdict = Verdict::default();
        for _ in 0..millis / 100 {
            self.now += Duration::from_millis(100);
            verdict = self.eligibility.step(&self.facts, self.now);
            for query in &verdict.queries {
                let response = self.paths.contains(&query.via).then(|| self.offer.clone());
                self.eligibility.receive(*query, response, self.now);
            }
        }
        verdict
    }

    /// Whether the node yields after this time, and whether firmly.
    fn yields(&mut self, millis: u64) -> Option<bool> {
        self.run(millis).yields.get(&ADDRESS).map(|yielded| yielded.is_firm)
    }
}

#[test]
fn yields_only_to_a_better_peer() {
    for (own, peer, expected) in [
        ("a", "", true),
        ("ab", "b", true),
        ("a", "a", false),
        ("a", "b", false),
        ("", "", false),
    ] {
        let mut bed = Bed::new();
        bed.lose(own, peer);
        assert_eq!(bed.yields(8_000), expected.then_some(false), "{own:?} against {peer:?}");
    }
}

#[test]
fn moves_are_damped_in_both_directions() {
    let mut bed = Bed::new();
    bed.lose("a", "");
    assert_eq!((bed.yields(1_200), bed.yields(300)), (None, Some(false)));
    bed.lose("", "");
    assert_eq!((bed.yields(4_300), bed.yields(300)), (Some(false), None));
    bed.lose("a", "");
    assert!(bed.yields(1_500).is_some());
    bed.lose("a", "a");
    assert_eq!(bed.yields(600), None, "the peer is no longer better");
}

#[test]
fn own_stall_does_not_bring_the_address_back_to_a_broken_link() {
    let mut bed = Bed::new();
    bed.lose("a", "");
    assert_eq!(bed.yields(1_500), Some(false));
    // The peer's offer expires meanwhile.
    bed.now += Duration::from_secs(10);
    assert_eq!([100, 100].map(|millis| bed.yields(millis)), [Some(false); 2]);
}

#[test]
fn peer_must_be_in_doubt_for_long_before_the_address_returns() {
    let mut bed = Bed::new();
    bed.lose("a", "");
    assert_eq!(bed.yields(1_500), Some(false));
    bed.offer.insert(ADDRESS, [Fault::NoLeader].into());
    assert_eq!((bed.yields(4_000), bed.yields(1_500)), (Some(false), None));
}

#[test]
fn failed_renewals_move_only_the_addresses_that_need_a_lease() {
    for needs_lease in [true, false] {
        let mut bed = Bed::new();
        (bed.facts.leases, bed.address().needs_lease) = (Condition::Failed, needs_lease);
        let verdict = bed.run(1_500);
        assert_eq!(verdict.yields.contains_key(&ADDRESS), needs_lease);
        assert_eq!((verdict.unready, verdict.is_current), (Some(Fault::NoLease), false));
    }
}

#[test]
fn a_fault_that_all_nodes_share_moves_nothing() {
    let mut bed = Bed::new();
    (bed.facts.leader, bed.facts.leases) = (Condition::Failed, Condition::Failed);
    bed.offer = bed.run(100).offer;
    let verdict = bed.run(10_000);
    assert!(verdict.yields.is_empty() && verdict.unready.is_none(), "{verdict:?}");
}

#[test]
fn a_witness_relays_the_offer_of_a_silent_peer() {
    for (paths, can_take, expected) in [
        (vec![Some(WITNESS)], true, Some(true)),
        (vec![Some(WITNESS)], false, None),
        (Vec::new(), true, None),
    ] {
        let mut bed = Bed::new();
        (bed.facts.leader, bed.paths) = (Condition::Failed, paths);
        bed.offer.retain(|address, _| can_take || *address == NODE);
        assert_eq!(bed.yields(3_000), expected, "{:?}, {can_take}", bed.paths);
    }
}

#[test]
fn a_node_in_doubt_keeps_its_address_but_takes_none_from_a_silent_peer() {
    for (is_held, expected) in [(true, None), (false, Some(true))] {
        let mut bed = Bed::new();
        (bed.facts.leader, bed.address().is_held) = (Condition::Doubtful, is_held);
        assert_eq!((bed.yields(200), bed.yields(5_000)), (expected, expected));
        bed.paths.clear();
        assert_eq!(bed.yields(1_100), None, "the peer has died");
    }
}

#[test]
fn heartbeats_decide_for_a_peer_without_an_offer() {
    for is_current in [true, false] {
        let mut bed = Bed::new();
        bed.paths.clear();
        bed.facts.leader = Condition::Failed;
        let peer = bed.facts.peers.get_mut(&PEER).expect("the peer");
        (peer.is_heard, peer.is_current) = (true, is_current);
        assert_eq!(bed.yields(3_000), is_current.then_some(false));
    }
}

#[test]
fn a_stalled_node_yields_bgp_addresses_too() {
    let mut bed = Bed::new();
    bed.paths.clear();
    (bed.facts.is_stalled, bed.address().has_owner) = (true, false);
    let verdict = bed.run(1_500);
    assert!(verdict.yields.contains_key(&ADDRESS));
    assert_eq!(verdict.unready, Some(Fault::Stalled));
}

#[test]
fn a_leaving_node_offers_nothing() {
    let mut bed = Bed::new();
    assert_eq!(bed.run(100).offer, bed.offer);
    bed.facts.is_leaving = true;
    assert_eq!(bed.run(100).offer, Offer::new());
}

#[test]
fn node_without_a_lease_yields_unless_the_peer_has_lost_a_route_that_it_serves() {
    for (lost, yields) in [("n", true), ("p", false)] {
        let mut bed = Bed::new();
        Arc::make_mut(&mut bed.address().plain_routes).insert("p".to_owned());
        bed.facts.leases = Condition::Failed;
        bed.lose("", lost);
        assert_eq!(bed.run(3_000).yields.contains_key(&ADDRESS), yields, "{lost}");
    }
}
