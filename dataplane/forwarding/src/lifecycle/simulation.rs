//! Three nodes with real [`Life`](super::Life)s, logs and receipts, a model of the program, and connections whose truth is known.
//!
//! A run depends only on its seed. `PROPTEST_RNG_SEED` selects other seeds.

mod connection;
mod node;
mod oracle;
mod program;
mod world;

use self::oracle::Violation;
use self::world::{Control, Disruption, Network, Setup};
use crate::abi::mode;

const PLANNED: [Disruption; 4] = [
    Disruption::Move,
    Disruption::Restart,
    Disruption::Upgrade,
    Disruption::Kill,
];
const FAULTS: [Disruption; 4] = [
    Disruption::PowerCut,
    Disruption::Crash,
    Disruption::Pause,
    Disruption::Partition,
];

/// SplitMix64.
#[derive(Clone, Debug)]
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, bound: u32) -> u32 {
        u32::try_from(self.next() % u64::from(bound)).expect("it is below the bound")
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len().try_into().expect("a short list")) as usize]
    }

    fn milliseconds(&mut self, from: u32, to: u32) -> i64 {
        i64::from(from + self.below(to - from)) * 1_000_000
    }
}

fn seeds(count: u64) -> impl Iterator<Item = u64> {
    let first = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    (0..count).map(move |number| first * 1000 + number)
}

fn setup(seed: u64, choices: &[Disruption]) -> Setup {
    let mut random = Random(seed);
    Setup {
        seed,
        network: random.pick(&[Network::Layer2, Network::Ecmp]),
        mode: random.pick(&[mode::NAT, mode::NAT, mode::DIRECT_RETURN]),
        disruptions: Vec::from_iter((0..5).map(|_| random.pick(choices))),
        control: None,
    }
}

#[track_caller]
fn assert_holds(setup: &Setup) {
    if let Err((violation, details)) = world::run(setup) {
        panic!("{violation:?} with {setup:?}\n{details}");
    }
}

#[test]
fn planned_work_logs_each_session_once_with_its_true_reason_and_counts() {
    seeds(24).for_each(|seed| assert_holds(&setup(seed, &PLANNED)));
}

#[test]
fn faults_lose_no_known_session_and_leave_none_behind() {
    seeds(24).for_each(|seed| assert_holds(&setup(seed, &[PLANNED, FAULTS].concat())));
}

#[test]
fn seeds_that_have_found_a_fault_hold() {
    for seed in [1000, 1005, 1011, 1015, 1023, 1024, 7148] {
        assert_holds(&setup(seed, &PLANNED));
    }
    for seed in [1002, 1010, 1015, 1025, 1043, 1045, 1062, 1076, 1094, 1385, 7057, 7148] {
        assert_holds(&setup(seed, &[PLANNED, FAULTS].concat()));
    }
}

/// Each has once left a wrong line or a listed session.
const KNOWN_SEQUENCES: [(&str, Network, u8, &[Disruption]); 12] = {
    use Disruption::{Crash, Kill, Move, Partition, Pause, PowerCut, Restart, Upgrade};
    use Network::{Ecmp, Layer2};
    [
        (
            "a FIN that passes another node is no byte",
            Layer2,
            mode::NAT,
            &[Move, Move, Move, Move],
        ),
        (
            "the last closes of a node that stops are logged",
            Layer2,
            mode::NAT,
            &[Restart, Restart],
        ),
        (
            "a close during an upgrade stays closed",
            Layer2,
            mode::NAT,
            &[Upgrade, Upgrade, Move],
        ),
        (
            "a drain right after a takeover is logged",
            Layer2,
            mode::NAT,
            &[Kill, Kill],
        ),
        (
            "replies that change nodes add up",
            Ecmp,
            mode::NAT,
            &[Move, Move, Restart],
        ),
        (
            "a FIN that only a lost node saw ends the session",
            Layer2,
            mode::NAT,
            &[PowerCut, PowerCut],
        ),
        (
            "a node that is back before it counts as lost",
            Layer2,
            mode::NAT,
            &[Crash, Crash],
        ),
        (
            "the answer to a probe reaches another node",
            Ecmp,
            mode::NAT,
            &[PowerCut, Pause],
        ),
        (
            "a client in TIME-WAIT answers every probe",
            Ecmp,
            mode::DIRECT_RETURN,
            &[PowerCut, Move],
        ),
        (
            "a paused node's close reaches the node that took over",
            Layer2,
            mode::DIRECT_RETURN,
            &[Pause, Pause],
        ),
        (
            "a takeover during a partition brings nothing back",
            Ecmp,
            mode::NAT,
            &[Partition, Partition],
        ),
        (
            "a stale replica returns to its carrier",
            Layer2,
            mode::NAT,
            &[Partition, Move, Crash],
        ),
    ]
};

#[test]
fn known_sequences_hold() {
    for (name, network, mode, disruptions) in KNOWN_SEQUENCES {
        for seed in seeds(2) {
            eprintln!("{name}");
            let (disruptions, control) = (disruptions.to_vec(), None);
            assert_holds(&Setup {
                seed,
                network,
                mode,
                disruptions,
                control,
            });
        }
    }
}

#[test]
fn oracle_catches_a_node_that_does_not_wait_or_does_not_probe() {
    for (control, disruption, expected) in [
        (Control::NoReceipts, Disruption::Move, Violation::Miscounted),
        (Control::NoProbes, Disruption::PowerCut, Violation::StillListed),
    ] {
        let violation = |seed| {
            let setup = Setup {
                seed,
                network: Network::Layer2,
                mode: mode::NAT,
                disruptions: vec![disruption; 8],
                control: Some(control),
            };
            world::run(&setup).err().map(|(violation, _)| violation)
        };
        let is_expected =
            |found| found == expected || (control == Control::NoReceipts && found == Violation::LoggedTwice);
        assert!(seeds(20).filter_map(violation).any(is_expected), "{control:?}");
    }
}
