use guideway_plan::node::{Incarnation, NodeId};

use super::super::fixture::{endpoint, key};
use super::*;

const HOLDER: Holder = Holder {
    node: NodeId(3),
    incarnation: Incarnation(7),
};

/// A reconciler with a simulated clock.
struct Fixture {
    core: Reconciler,
    start: Instant,
    now: Instant,
    view: View,
}

/// A summary of a proposed command.
#[derive(Debug, PartialEq)]
enum Proposed {
    Batch {
        sequence: u64,
        changes: Vec<(PinKey, Option<SocketAddr>)>,
    },
    Prepared(u64),
    Nothing,
}

impl Fixture {
    /// Starts with the node registered.
    fn new() -> Fixture {
        let start = Instant::now();
        let mut fixture = Fixture {
            core: Reconciler::new(HOLDER),
            start,
            now: start,
            view: View::default(),
        };
        fixture.state(|view| view.known = true);
        fixture
    }

    fn at(&mut self, millis: u64) -> &mut Fixture {
        self.now = self.start + Duration::from_millis(millis);
        self
    }

    fn needs(&mut self, number: u32, at: Option<u8>) -> &mut Fixture {
        self.core.handle_needs(vec![(key(number), at.map(endpoint))], self.now);
        self
    }

    /// Applies a change at the next log index.
    fn state(&mut self, change: impl FnOnce(&mut View)) -> Option<Ended> {
        self.view.index += 1;
        self.view.holds.clear();
        change(&mut self.view);
        self.core.handle_view(self.view.clone(), self.now)
    }

    fn propose(&mut self) -> Proposed {
        match self.core.next_command(self.now) {
            None => Proposed::Nothing,
            Some(Command::Prepared { generation, .. }) => Proposed::Prepared(generation),
            Some(Command::Pins(batch)) => {
                assert_eq!((batch.node, batch.incarnation), (HOLDER.node, HOLDER.incarnation));
                let changes = batch.changes.iter();
                Proposed::Batch {
                    sequence: batch.sequence,
                    changes: changes.map(|change| (change.key, change.endpoint)).collect(),
                }
            }
            Some(other) => panic!("{other:?}"),
        }
    }

    /// Commits and applies the last proposal, with the resulting held pins.
    fn applied(&mut self, holds: &[(u32, Option<u8>)]) {
        let index = self.view.index + 1;
        self.core.handle_answer(Answer::Committed { index }, self.now);
        self.state(|view| {
            view.holds = holds
                .iter()
                .map(|(number, at)| (key(*number), at.map(endpoint)))
                .collect()
        });
    }

    fn next_in(&self) -> Option<u64> {
        let due = self.core.poll_timeout()?;
        Some(u64::try_from(due.saturating_duration_since(self.start).as_millis()).expect("fits in u64"))
    }
}

fn batch(sequence: u64, changes: &[(u32, Option<u8>)]) -> Proposed {
    Proposed::Batch {
        sequence,
        changes: changes
            .iter()
            .map(|(number, at)| (key(*number), at.map(endpoint)))
            .collect(),
    }
}

#[test]
fn changes_are_batched_with_one_in_flight() {
    let mut fixture = Fixture::new();
    assert_eq!((fixture.propose(), fixture.next_in()), (Proposed::Nothing, None));
    fixture.at(100).needs(1, Some(1));
    fixture.at(110).needs(2, Some(2));
    assert_eq!((fixture.propose(), fixture.next_in()), (Proposed::Nothing, Some(120)));
    assert_eq!(fixture.at(120).propose(), batch(1, &[(1, Some(1)), (2, Some(2))]));
    fixture.at(130).needs(3, Some(3));
    assert_eq!(
        (fixture.at(500).propose(), fixture.next_in()),
        (Proposed::Nothing, None),
        "a batch is in flight"
    );
    fixture.applied(&[(1, Some(1)), (2, Some(2))]);
    assert_eq!(
        fixture.propose(),
        batch(2, &[(3, Some(3))]),
        "the batching delay has passed"
    );
    fixture.applied(&[(3, Some(3))]);
    fixture.at(600).needs(2, None);
    assert_eq!(fixture.at(620).propose(), batch(3, &[(2, None)]));
    fixture.applied(&[(2, None)]);
    assert_eq!(fixture.core.stats(), (2, 2));
    assert_eq!(
        (fixture.at(9000).propose(), fixture.next_in()),
        (Proposed::Nothing, None)
    );
}

#[test]
fn a_full_batch_does_not_wait() {
    let mut fixture = Fixture::new();
    for number in 0..u32::try_from(PinBatch::CHANGES + 1).expect("fits") {
        fixture.needs(number, Some(1));
    }
    let Proposed::Batch { changes, .. } = fixture.propose() else {
        panic!("nothing is proposed");
    };
    assert_eq!(changes.len(), PinBatch::CHANGES);
}

#[test]
fn proposals_wait_for_registration() {
    let mut fixture = Fixture::new();
    fixture.state(|view| view.known = false);
    fixture.needs(1, Some(1));
    assert_eq!(
        (fixture.at(5000).propose(), fixture.next_in()),
        (Proposed::Nothing, None)
    );
    fixture.state(|view| {
        view.known = true;
        view.sequence = 4;
    });
    assert_eq!(
        fixture.propose(),
        batch(5, &[(1, Some(1))]),
        "the sequence continues from the state's"
    );
}

#[test]
fn failed_proposal_backs_off_exponentially() {
    for outcome in [Answer::Failed, Answer::Refused] {
        let mut fixture = Fixture::new();
        fixture.needs(1, Some(1));
        let mut at = 20;
        for (attempt, pause) in (1..).zip([50, 100, 200, 400, 800, 1000, 1000]) {
            assert_eq!(fixture.at(at).propose(), batch(attempt, &[(1, Some(1))]));
            let now = fixture.now;
            fixture.core.handle_answer(outcome, now);
            at += pause;
            assert_eq!(
                (fixture.at(at - 1).propose(), fixture.next_in()),
                (Proposed::Nothing, Some(at))
            );
        }
        fixture.at(at).propose();
        fixture.applied(&[(1, Some(1))]);
        fixture.needs(1, None);
        fixture.at(at + 20).propose();
        let now = fixture.now;
        fixture.core.handle_answer(outcome, now);
        assert_eq!(fixture.next_in(), Some(at + 70), "success resets the backoff");
    }
}

#[test]
fn applied_batch_completes_without_response() {
    let mut fixture = Fixture::new();
    fixture.needs(1, Some(1)).at(20).propose();
    fixture.state(|view| {
        view.sequence = 1;
        view.holds = vec![(key(1), Some(endpoint(1)))];
    });
    fixture.needs(2, Some(2));
    assert_eq!(fixture.at(40).propose(), batch(2, &[(2, Some(2))]));
    let now = fixture.now;
    fixture.core.handle_answer(Answer::Committed { index: 9 }, now);
    assert_eq!(
        fixture.at(60).propose(),
        Proposed::Nothing,
        "index 9 is not applied here yet"
    );
}

#[test]
fn deferred_change_is_retried_unless_full() {
    let mut fixture = Fixture::new();
    fixture.needs(1, Some(1)).at(20).propose();
    fixture.applied(&[]);
    assert_eq!((fixture.propose(), fixture.next_in()), (Proposed::Nothing, Some(1020)));
    assert_eq!(fixture.at(1020).propose(), Proposed::Nothing);
    assert_eq!(fixture.at(1040).propose(), batch(2, &[(1, Some(1))]));
    fixture.applied(&[]);
    fixture.state(|view| view.all_holds = Pins::MOST);
    assert_eq!(
        (fixture.at(2040).propose(), fixture.next_in()),
        (Proposed::Nothing, Some(3040)),
        "the pin table is full"
    );
    fixture.state(|view| view.all_holds -= 1);
    assert_eq!(fixture.at(3040).propose(), Proposed::Nothing);
    assert_eq!(fixture.at(3060).propose(), batch(3, &[(1, Some(1))]));
}

fn prepares(fixture: &mut Fixture, generation: u64) {
    fixture.state(|view| {
        view.prepared = Some(generation);
        view.awaited = true;
    });
}

#[test]
fn prepared_waits_for_scanned_pins() {
    let mut fixture = Fixture::new();
    prepares(&mut fixture, 5);
    fixture.core.handle_walked(4);
    fixture.needs(1, Some(1)).at(20);
    assert_eq!(fixture.propose(), batch(1, &[(1, Some(1))]));
    fixture.needs(2, Some(2));
    fixture.core.handle_walked(5);
    // A session that starts after the scan does not delay `Prepared`.
    fixture.needs(3, Some(3));
    fixture.applied(&[(1, Some(1))]);
    assert_eq!(fixture.at(40).propose(), batch(2, &[(2, Some(2)), (3, Some(3))]));
    let index = fixture.view.index + 1;
    let now = fixture.now;
    fixture.core.handle_answer(Answer::Committed { index }, now);
    assert_eq!(fixture.propose(), Proposed::Nothing, "committed and not applied here");
    fixture.state(|view| view.holds = vec![(key(2), Some(endpoint(2)))]);
    assert_eq!(fixture.propose(), Proposed::Prepared(5));
    assert_eq!(fixture.propose(), Proposed::Nothing);
    let ended = fixture.at(70).state(|view| {
        view.prepared = None;
        view.awaited = false;
    });
    let expected = Ended {
        took: Duration::from_millis(70),
        passed_over: None,
    };
    assert_eq!(ended, Some(expected));
}

#[test]
fn empty_batch_reports_progress() {
    let mut fixture = Fixture::new();
    fixture.at(1000);
    prepares(&mut fixture, 5);
    assert_eq!((fixture.propose(), fixture.next_in()), (Proposed::Nothing, Some(1500)));
    assert_eq!(fixture.at(1500).propose(), batch(1, &[]));
    assert_eq!(fixture.at(2500).propose(), Proposed::Nothing, "a batch is in flight");
    fixture.applied(&[]);
    assert_eq!(fixture.propose(), batch(2, &[]));
    fixture.applied(&[]);
    fixture.state(|view| view.awaited = false);
    assert_eq!(
        (fixture.at(9000).propose(), fixture.next_in()),
        (Proposed::Nothing, None)
    );
}

#[test]
fn skipped_node_reports_missing_pins() {
    let mut fixture = Fixture::new();
    prepares(&mut fixture, 5);
    fixture.needs(1, Some(1)).needs(2, Some(2)).needs(3, Some(3));
    fixture.at(20).propose();
    fixture.applied(&[(1, Some(1))]);
    fixture.needs(4, Some(4));
    let ended = fixture.state(|view| {
        view.prepared = Some(6);
        view.awaited = true;
    });
    assert_eq!(
        ended.and_then(|ended| ended.passed_over),
        Some(3),
        "2 and 3 took no effect, 4 is new"
    );
    assert_eq!(fixture.at(40).propose(), batch(2, &[(4, Some(4))]));
}

#[test]
fn prepared_is_retried_while_awaited() {
    let mut fixture = Fixture::new();
    prepares(&mut fixture, 5);
    fixture.core.handle_walked(5);
    assert_eq!(fixture.propose(), Proposed::Prepared(5));
    let now = fixture.now;
    fixture.core.handle_answer(Answer::Failed, now);
    assert_eq!((fixture.propose(), fixture.next_in()), (Proposed::Nothing, Some(50)));
    assert_eq!(fixture.at(50).propose(), Proposed::Prepared(5));
    // `Prepared` is applied, but the node was then marked down and up again.
    fixture.applied(&[]);
    assert_eq!(fixture.propose(), Proposed::Nothing);
    assert_eq!(fixture.at(100).propose(), Proposed::Prepared(5));
    // The next generation is prepared by the same command that activates this one.
    fixture.state(|view| view.prepared = Some(6));
    assert_eq!(
        fixture.propose(),
        Proposed::Nothing,
        "the data plane has not scanned generation 6"
    );
    fixture.core.handle_walked(6);
    assert_eq!(fixture.propose(), Proposed::Prepared(6));
}

#[test]
fn pin_latency_spans_request_to_apply() {
    let mut fixture = Fixture::new();
    fixture.at(100).needs(1, Some(1));
    fixture.at(110).needs(2, Some(2));
    // A pin withdrawn before it is proposed records no latency.
    fixture.at(112).needs(3, Some(3));
    fixture.at(115).needs(3, None);
    assert_eq!(fixture.at(120).propose(), batch(1, &[(1, Some(1)), (2, Some(2))]));
    fixture.at(125).needs(4, Some(4));
    assert!(fixture.core.take_waited().is_empty());
    fixture.at(150).applied(&[(1, Some(1)), (2, Some(2))]);
    let millis = |list: &[u64]| {
        list.iter()
            .map(|millis| Duration::from_millis(*millis))
            .collect::<Vec<_>>()
    };
    assert_eq!(fixture.core.take_waited(), millis(&[50, 40]));
    assert!(fixture.core.take_waited().is_empty(), "each latency is reported once");
    // The latency keeps growing across a failed batch.
    assert_eq!(fixture.at(150).propose(), batch(2, &[(4, Some(4))]));
    let now = fixture.at(160).now;
    fixture.core.handle_answer(Answer::Failed, now);
    assert_eq!(fixture.at(300).propose(), batch(3, &[(4, Some(4))]));
    fixture.at(325).applied(&[(4, Some(4))]);
    assert_eq!(fixture.core.take_waited(), millis(&[200]));
}

#[test]
fn skipped_node_reports_catching_up() {
    let mut fixture = Fixture::new();
    fixture.needs(1, Some(1));
    fixture.state(|view| view.behind = Some(4));
    assert_eq!(
        fixture.propose(),
        Proposed::Nothing,
        "the scan and the batching delay are pending"
    );
    fixture.core.handle_walked(4);
    assert_eq!(fixture.propose(), Proposed::Nothing, "a pin is missing");
    assert!(matches!(fixture.at(30).propose(), Proposed::Batch { sequence: 1, .. }));
    fixture.applied(&[(1, Some(1))]);
    assert_eq!(fixture.propose(), Proposed::Prepared(4));
    assert_eq!(fixture.propose(), Proposed::Nothing, "once");
    fixture.state(|view| view.behind = None);
    assert_eq!(fixture.at(5000).propose(), Proposed::Nothing);
}
