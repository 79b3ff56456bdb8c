use super::*;

const NAME: &str = "db.test";

/// Builds addresses from their last octets.
fn addresses(last: &[u8]) -> Vec<IpAddr> {
    last.iter().map(|last| IpAddr::from([10, 0, 0, *last])).collect()
}

fn resolved(last: &[u8], ttl_s: u64) -> Result<Resolved, String> {
    Ok(Resolved {
        addresses: addresses(last).into_iter().collect(),
        ttl: Duration::from_secs(ttl_s),
        is_complete: true,
    })
}

struct Clock {
    start: Instant,
    answers: Answers,
}

impl Clock {
    fn new() -> Clock {
        let mut answers = Answers::new(Duration::from_secs(60));
        answers.follow([(NAME, "default")].into_iter());
        Clock {
            start: Instant::now(),
            answers,
        }
    }

    fn at(&self, seconds: u64) -> Instant {
        self.start + Duration::from_secs(seconds)
    }

    /// Records an answer, and returns the `known` addresses that may now be removed.
    fn answer(&mut self, seconds: u64, answer: Result<Resolved, String>, known: &[u8]) -> Vec<IpAddr> {
        let now = self.at(seconds);
        self.answers.take(NAME, answer, &addresses(known), now);
        self.answers.all()[NAME].missed.iter().copied().collect()
    }
}

#[test]
fn the_first_answer_that_omits_an_address_removes_it() {
    let mut clock = Clock::new();
    assert!(clock.answer(0, resolved(&[1], 1), &[]).is_empty());
    assert_eq!(clock.answer(1, resolved(&[2], 1), &[1]), addresses(&[1]));
    assert!(clock.answer(2, resolved(&[2], 1), &[2]).is_empty());
    assert_eq!(clock.answer(3, resolved(&[1], 1), &[2]), addresses(&[2]), "a failback");
}

#[test]
fn a_node_without_earlier_answers_needs_two_equal_ones() {
    let mut clock = Clock::new();
    assert!(clock.answer(0, resolved(&[1], 1), &[1, 2]).is_empty());
    assert_eq!(clock.answer(1, resolved(&[1], 1), &[1, 2]), addresses(&[2]));
}

/// Returns the time at which a server that has alternated between two addresses is believed to have dropped the second.
fn removal_after_alternating(ttl_s: u64) -> Option<u64> {
    let mut clock = Clock::new();
    for last in [1, 2, 1, 2, 1, 2] {
        clock.answer(0, resolved(&[last], ttl_s), &[1, 2]);
    }
    (0..1000)
        .step_by(10)
        .find(|seconds| !clock.answer(*seconds, resolved(&[1], ttl_s), &[1, 2]).is_empty())
}

#[test]
fn changing_subsets_keep_an_address_until_twenty_answers_agree() {
    assert_eq!(
        [1, 100, 86_400].map(removal_after_alternating),
        [190, 200, 200].map(Some)
    );
}

/// Models a server that returns a random eight of twenty addresses.
#[test]
fn random_subsets_remove_no_live_address() {
    let mut clock = Clock::new();
    let all: Vec<u8> = (1..=20).collect();
    let mut drawn = 1_u64;
    let mut part = |gone: u8| {
        let mut left: Vec<u8> = all.iter().copied().filter(|last| *last != gone).collect();
        let part = (0..8).map(|_| {
            // The generator of Knuth's MMIX.
            drawn = drawn
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            left.swap_remove((drawn >> 33) as usize % left.len())
        });
        part.collect::<Vec<u8>>()
    };
    for number in 0..1_000 {
        let missed = clock.answer(60 * number, resolved(&part(0), 60), &all);
        assert!(missed.is_empty(), "answer {number}: {missed:?}");
    }
    let went = (1_000..).find(|number| !clock.answer(60 * number, resolved(&part(7), 60), &all).is_empty());
    assert!(went.is_some_and(|went| went < 1_040), "{went:?}");
    assert_eq!(clock.answer(70_000, resolved(&part(7), 60), &all), addresses(&[7]));
}

#[test]
fn unanswered_family_is_not_missing() {
    let mut clock = Clock::new();
    let known: [IpAddr; 3] = ["10.0.0.1", "10.0.0.2", "2001:db8::1"].map(|text| text.parse().expect("an address"));
    for (is_complete, missed) in [(false, &known[1..2]), (true, &known[1..])] {
        for seconds in [0, 60] {
            let answer = resolved(&[1], 10).map(|resolved| Resolved {
                is_complete,
                ..resolved
            });
            let now = clock.at(seconds);
            clock.answers.take(NAME, answer, &known, now);
        }
        let found: Vec<IpAddr> = clock.answers.all()[NAME].missed.iter().copied().collect();
        assert_eq!(found, missed, "both answered for: {is_complete}");
        clock = Clock::new();
    }
}

#[test]
fn failing_resolver_removes_nothing() {
    let mut clock = Clock::new();
    let fails = || Err("no answer".to_owned());
    assert!(clock.answer(0, resolved(&[1], 10), &[1, 2]).is_empty());
    assert_eq!(clock.answer(60, resolved(&[1], 10), &[1, 2]), addresses(&[2]));
    // A single failure is ignored.
    assert_eq!(clock.answer(70, fails(), &[1, 2]), addresses(&[2]));
    assert_eq!(clock.answers.counts(), [1, 0, 0]);
    assert!(clock.answer(75, fails(), &[1, 2]).is_empty());
    assert_eq!(clock.answers.counts(), [1, 1, 0]);
    assert_eq!(clock.answers.all()[NAME].problem.as_deref(), Some("no answer"));
}

#[test]
fn name_is_refreshed_when_ttl_expires() {
    let mut clock = Clock::new();
    let due = |clock: &mut Clock, seconds| {
        let now = clock.at(seconds);
        clock.answers.start_due(now)
    };
    assert_eq!(due(&mut clock, 0), [NAME]);
    assert!(due(&mut clock, 0).is_empty(), "the lookup is in flight");
    for (asked, ttl, again) in [(0, 0, 1), (1, 30, 31), (31, 86_400, 331)] {
        clock.answer(asked, resolved(&[1], ttl), &[1]);
        assert_eq!(clock.answers.next(clock.at(asked)), Some(clock.at(again)), "TTL {ttl}");
        assert!(due(&mut clock, again - 1).is_empty(), "TTL {ttl}");
        assert_eq!(due(&mut clock, again), [NAME], "TTL {ttl}");
    }
    clock.answer(331, Err("no answer".to_owned()), &[1]);
    assert_eq!(clock.answers.next(clock.at(331)), Some(clock.at(336)));
    // A removed name is forgotten, and its lookup in flight is ignored.
    assert_eq!(due(&mut clock, 336), [NAME]);
    clock.answers.follow([("other.test", "default")].into_iter());
    let now = clock.at(336);
    clock.answers.take(NAME, resolved(&[1], 10), &[], now);
    assert!(clock.answers.all().is_empty());
}

#[test]
fn names_beyond_limit_are_skipped_in_the_largest_namespace() {
    let names: Vec<String> = (0..MAX_NAMES + 99).map(|number| format!("a{number:05}")).collect();
    let mut answers = Answers::new(Duration::from_secs(60));
    answers.follow(
        names
            .iter()
            .map(|name| (name.as_str(), "greedy"))
            .chain([(NAME, "shop")]),
    );
    assert_eq!(answers.counts(), [MAX_NAMES, REPORTED_BEYOND, 100]);
    assert!(answers.start_due(Instant::now()).contains(&NAME.to_owned()));
    assert!(answers.tracked.contains_key(&names[MAX_NAMES - 2]));
    let problem = &answers.all()[&names[MAX_NAMES - 1]].problem;
    assert!(
        problem.as_ref().is_some_and(|problem| problem.contains("4096")),
        "{problem:?}"
    );
}

#[test]
fn dead_zone_delays_no_other_name() {
    let one_zone: fn(usize) -> String = |number| format!("a{number}.dead.test");
    let many_zones: fn(usize) -> String = |number| format!("a.{number}.dead.test");
    for (namespace, name_of) in [("default", one_zone), ("greedy", one_zone), ("greedy", many_zones)] {
        let dead = Vec::from_iter((0..500).map(name_of));
        let mut clock = Clock::new();
        let names = dead.iter().map(|name| (name.as_str(), namespace));
        clock.answers.follow(names.chain([(NAME, "default")]));
        for second in 0..=slots::STARVED.as_secs() + 1 {
            let now = clock.at(second);
            assert!(
                clock.answers.start_due(now).contains(&NAME.to_owned()),
                "{namespace} at {second}"
            );
            clock.answer(second, resolved(&[1], 1), &[1]);
            clock.answers.start_due(now);
            let in_flight = dead.iter().filter(|name| clock.answers.is_in_flight(name));
            assert_eq!(in_flight.count(), slots::SLOTS);
        }
        let (now, waiting) = (clock.at(slots::STARVED.as_secs() + 1), dead.len() - slots::SLOTS);
        assert_eq!(clock.answers.overdue(now), [(namespace.to_owned(), waiting)].into());
        assert_eq!(clock.answers.counts(), [501, waiting, 0]);
    }
}
