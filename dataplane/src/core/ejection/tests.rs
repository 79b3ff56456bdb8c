use super::*;

const BASE: Duration = Duration::from_secs(10);

fn passive() -> Passive {
    Passive {
        is_implicit: false,
        ignores_resets: false,
        consecutive: 3,
        failure_percent: Some(50),
        window: Duration::from_secs(1),
        ejection: BASE,
        longest_ejection: Duration::from_secs(60),
        most_percent: 100,
    }
}

fn at(seconds: u64) -> Micros {
    Micros(seconds * 1_000_000)
}

/// Each row has a state, the consecutive counts, an event, the new counts and the result.
#[test]
fn transition_table_is_complete() {
    use EjectionCause::{NotAccepting, Resetting};
    use Event::{Accepted, Answered, NotAccepted, Reset};
    for (standing, runs, event, then, cause) in [
        (EjectionState::In(at(0)), [1, 1], NotAccepted, [2, 1], None),
        (
            EjectionState::In(at(0)),
            [2, 1],
            NotAccepted,
            [3, 1],
            Some(NotAccepting),
        ),
        (EjectionState::In(at(0)), [2, 2], Accepted, [0, 2], None),
        (EjectionState::In(at(0)), [1, 1], Reset, [1, 2], None),
        (EjectionState::In(at(0)), [1, 2], Reset, [1, 3], Some(Resetting)),
        (EjectionState::In(at(0)), [2, 2], Answered, [2, 0], None),
        (EjectionState::Out(at(9)), [2, 2], NotAccepted, [2, 2], None),
        (EjectionState::Out(at(9)), [2, 2], Accepted, [2, 2], None),
        (EjectionState::Out(at(9)), [2, 2], Reset, [2, 2], None),
        (EjectionState::Out(at(9)), [2, 2], Answered, [2, 2], None),
    ] {
        let [not_accepted, resets] = runs;
        let mut machine = Machine {
            standing,
            not_accepted,
            resets,
            ..Machine::default()
        };
        assert_eq!(
            machine.on(event, &passive(), at(5)),
            cause,
            "{standing:?} {runs:?} {event:?}"
        );
        assert_eq!(
            [machine.not_accepted, machine.resets],
            then,
            "{standing:?} {runs:?} {event:?}"
        );
    }
}

#[test]
fn ejection_backoff_grows_and_decays() {
    let mut machine = Machine::default();
    let mut now = at(0);
    for expected in [10, 20, 40, 60, 60] {
        let until = machine.eject(&passive(), now);
        assert_eq!(until.since(now), Duration::from_secs(expected));
        assert_eq!(machine.on(Event::NotAccepted, &passive(), now), None, "already ejected");
        assert!(!machine.is_forgotten(&passive(), now));
        now = until;
    }
    // Three doublings are left; each ten seconds without another ejection take one back.
    now = now.after(2 * BASE);
    let until = machine.eject(&passive(), now);
    assert_eq!(until.since(now), Duration::from_secs(20));
    assert_eq!(machine.on(Event::Accepted, &passive(), until), None);
    assert!(!machine.is_forgotten(&passive(), until.after(BASE)));
    assert!(machine.is_forgotten(&passive(), until.after(2 * BASE)));
}

#[test]
fn failure_percentage_triggers_ejection() {
    let mut machine = Machine::default();
    let mut tell = |event, now| machine.on(event, &passive(), now);
    let mut causes = Vec::new();
    for _ in 0..JUDGED / 2 {
        causes.push(tell(Event::Accepted, at(1)));
        causes.push(tell(Event::NotAccepted, at(1)));
    }
    assert_eq!(causes.pop(), Some(Some(EjectionCause::OftenFailing)));
    assert!(
        causes.iter().all(Option::is_none),
        "ejected below the minimum sample: {causes:?}"
    );
    // The same number, but over two windows.
    machine.skip_ejection();
    let mut tell = |event, now| machine.on(event, &passive(), now);
    for position in 0..JUDGED / 2 {
        let now = at(if position < 3 { 10 } else { 11 });
        assert_eq!(tell(Event::Accepted, now), None);
        assert_eq!(tell(Event::NotAccepted, now), None);
    }
}

#[test]
fn skipped_ejection_resets_counts() {
    let mut machine = Machine::default();
    let mut causes = [None; 4];
    for (position, cause) in causes.iter_mut().enumerate() {
        *cause = machine.on(Event::Reset, &passive(), at(1));
        if position == 2 {
            machine.skip_ejection();
        }
    }
    assert_eq!(causes, [None, None, Some(EjectionCause::Resetting), None]);
}
