//! Tests of probe intervals, expediting, the concurrency limit and stale results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_health::core::schedule::{Found, Schedule, Turn};
use guideway_plan::health::{Check, CheckTarget, Probe};

fn watched(last: u8, interval_ms: u64) -> CheckTarget {
    CheckTarget {
        endpoint: ([10, 0, 0, last], 80).into(),
        check: Arc::new(Check {
            interval_ms,
            timeout_ms: 100,
            unhealthy_threshold: 3,
            healthy_threshold: 2,
            address: None,
            port: None,
            proxy: None,
            options: Default::default(),
            probe: Probe::Tcp(Vec::new()),
        }),
    }
}

/// Simulates until `until_ms`. Probes last `took`, and `fails` selects the failing targets. Returns the send times in
/// milliseconds.
fn run(
    schedule: &mut Schedule,
    (begin, until_ms): (Instant, u64),
    took: Duration,
    fails: impl Fn(&CheckTarget) -> bool,
) -> Vec<(u64, CheckTarget)> {
    let mut sent = Vec::new();
    let mut in_flight: BTreeMap<(Instant, u64), Turn> = BTreeMap::new();
    let mut now = begin;
    let end = begin + Duration::from_millis(until_ms);
    loop {
        while let Some(probe) = schedule.start(now) {
            let millis = u64::try_from((now - begin).as_millis()).expect("fits in u64");
            sent.push((millis, probe.watched.clone()));
            in_flight.insert((now + took, probe.number), probe);
        }
        let over = in_flight.first_key_value().map(|((at, _), _)| *at);
        let next = over.into_iter().chain(schedule.next_due()).min();
        match next {
            Some(next) if next <= end => now = next.max(now),
            _ => return sent,
        }
        while let Some(entry) = in_flight.first_entry()
            && entry.key().0 <= now
        {
            let probe = entry.remove();
            let result = if fails(&probe.watched) {
                Found::Failed("refused".to_owned())
            } else {
                Found::Passed
            };
            schedule.finish(&probe, result, now);
        }
    }
}

#[test]
fn probes_follow_interval_with_jitter() {
    let now = Instant::now();
    let mut schedule = Schedule::new(7, 64);
    let all: Vec<CheckTarget> = (0..200).map(|last| watched(last, 1000)).collect();
    schedule.set_targets(&all, now);
    let sent = run(&mut schedule, (now, 20_000), Duration::from_millis(1), |_| false);
    for target in &all {
        let times: Vec<u64> = sent
            .iter()
            .filter(|(_, sent)| sent == target)
            .map(|(at, _)| *at)
            .collect();
        assert!(times[0] < 200, "the first probe is late: {times:?}");
        let gaps = times.windows(2).skip(1).map(|pair| pair[1] - pair[0]);
        assert!(gaps.clone().all(|gap| (999..=1101).contains(&gap)), "{times:?}");
        assert!(gaps.collect::<BTreeSet<_>>().len() > 5, "too little jitter: {times:?}");
    }
    // Once spread, 200 probes a second must not bunch up in any 100 ms window.
    for begin in (10_000..20_000).step_by(100) {
        let window = sent.iter().filter(|(at, _)| (begin..begin + 100).contains(at)).count();
        assert!(window < 50, "{window} at {begin}");
    }
}

#[test]
fn long_interval_does_not_delay_the_first_probe() {
    let now = Instant::now();
    let mut schedule = Schedule::new(7, 64);
    let all: Vec<CheckTarget> = (0..200).map(|last| watched(last, 600_000)).collect();
    schedule.set_targets(&all, now);
    let sent = run(&mut schedule, (now, 10_000), Duration::from_millis(1), |_| false);
    assert_eq!(
        BTreeSet::from_iter(sent.iter().map(|(_, target)| target)).len(),
        all.len()
    );
}

#[test]
fn three_fast_failures_mark_endpoint_down() {
    let now = Instant::now();
    let mut schedule = Schedule::new(1, 4);
    let (good, bad) = (watched(1, 1000), watched(2, 1000));
    schedule.set_targets([&good, &bad], now);
    let sent = run(&mut schedule, (now, 700), Duration::from_millis(1), |watched| {
        *watched == bad
    });
    let times: Vec<u64> = sent
        .iter()
        .filter(|(_, sent)| *sent == bad)
        .map(|(at, _)| *at)
        .collect();
    assert!(times.len() >= 3 && times[2] - times[0] <= 440, "{times:?}");
    assert_eq!(
        schedule.local_health(&bad).map(|opinion| (opinion.up, opinion.reason)),
        Some((false, "refused".to_owned()))
    );
    assert_eq!(schedule.local_health(&good).map(|opinion| opinion.up), Some(true));
    assert_eq!(schedule.down().keys().collect::<Vec<_>>(), [&bad]);
}

#[test]
fn concurrency_limit_delays_probes() {
    let now = Instant::now();
    let mut schedule = Schedule::new(1, 2);
    let all: Vec<CheckTarget> = (0..3).map(|last| watched(last, 1000)).collect();
    schedule.set_targets(&all, now);
    let later = now + Duration::from_secs(5);
    let probes: Vec<Turn> = std::iter::from_fn(|| schedule.start(later)).collect();
    assert_eq!((probes.len(), schedule.next_due(), schedule.stats()), (2, None, [3, 2]));
    assert!(probes[0].late > Duration::from_secs(4));
    schedule.finish(&probes[0], Found::Passed, later);
    let third = schedule.start(later).expect("below the concurrency limit");
    assert!(!probes.iter().any(|probe| probe.watched == third.watched));
}

#[test]
fn result_for_removed_target_is_ignored() {
    let now = Instant::now();
    let mut schedule = Schedule::new(1, 2);
    let target = watched(1, 1000);
    schedule.set_targets([&target], now);
    let later = now + Duration::from_secs(1);
    let old = schedule.start(later).expect("it is due");
    schedule.set_targets([], later);
    assert_eq!(schedule.next_due(), None);
    schedule.set_targets([&target], later);
    let new = schedule.start(later + Duration::from_secs(1)).expect("it is due");
    assert!(!schedule.finish(&old, Found::Passed, later), "stale result");
    assert_eq!(schedule.local_health(&target), None);
    assert!(schedule.finish(&new, Found::Passed, later));
    assert_eq!(schedule.stats(), [1, 0]);
}

#[test]
fn expedited_target_is_probed_next() {
    let now = Instant::now();
    let mut schedule = Schedule::new(3, 2);
    let (one, other) = (watched(1, 60_000), watched(2, 60_000));
    schedule.set_targets([&one, &other], now);
    schedule.hurry(&other, now);
    let probe = schedule.start(now).expect("it is due");
    assert_eq!(probe.watched, other);
    // Expediting has no effect on a probe in flight.
    schedule.hurry(&other, now);
    assert_eq!(schedule.start(now), None);
    // The minimum interval still applies.
    schedule.finish(&probe, Found::Failed("refused".to_owned()), now);
    schedule.hurry(&other, now);
    assert_eq!(schedule.next_due(), Some(now + Duration::from_millis(20)));
}

#[test]
fn local_error_does_not_affect_status() {
    let now = Instant::now();
    let mut schedule = Schedule::new(3, 2);
    let target = watched(1, 1000);
    schedule.set_targets([&target], now);
    let mut at = now;
    for _ in 0..5 {
        at += Duration::from_secs(2);
        let probe = schedule.start(at).expect("it is due");
        assert!(!schedule.finish(&probe, Found::Nothing("no descriptor".to_owned()), at));
    }
    assert_eq!(schedule.local_health(&target), None);
    assert!(schedule.last(&target).is_some());
}

/// Starts every probe that can get a slot.
fn start_all(schedule: &mut Schedule, now: Instant) -> Vec<Turn> {
    std::iter::from_fn(|| schedule.start(now)).collect()
}

#[test]
fn silent_endpoints_delay_no_probe_of_another_namespace() {
    let begin = Instant::now();
    let mut schedule = Schedule::new(1, 8);
    let (silent, quick) = (
        Vec::from_iter((0..100).map(|last| watched(last, 1000))),
        watched(200, 1000),
    );
    let targets = silent.iter().map(|watched| (watched, "greedy"));
    schedule.set_namespaced_targets(targets.clone(), begin);
    let mut now = begin + Duration::from_secs(1);
    assert_eq!(start_all(&mut schedule, now).len(), 8);
    schedule.set_namespaced_targets(targets.chain([(&quick, "shop")]), now);
    for _ in 0..10 {
        now = schedule.next_due().expect("the other namespace gets a slot");
        let probe = schedule.start(now).expect("it is due");
        assert_eq!((&probe.watched, probe.late), (&quick, Duration::ZERO));
        assert_eq!(schedule.stats(), [101, 8]);
        schedule.finish(&probe, Found::Passed, now);
        assert_eq!(start_all(&mut schedule, now).len(), 1, "the slot goes back");
    }
    let overdue = Vec::from_iter(schedule.overdue(now).map(|(namespace, _)| namespace));
    assert_eq!(overdue, ["greedy"; 92]);
}

#[test]
fn busy_namespaces_get_equal_shares_and_keep_their_oldest_probes() {
    let now = Instant::now() + Duration::from_secs(1);
    let mut schedule = Schedule::new(1, 9);
    let all = Vec::from_iter((0..60).map(|last| watched(last, 1000)));
    let namespaces = ["a", "b", "c"].into_iter().flat_map(|namespace| [namespace; 20]);
    schedule.set_namespaced_targets(all.iter().zip(namespaces.clone()).take(20), Instant::now());
    let mut probes = start_all(&mut schedule, now);
    schedule.set_namespaced_targets(all.iter().zip(namespaces), now);
    probes.extend(start_all(&mut schedule, now + Duration::from_secs(1)));
    assert!(probes[..3].iter().all(|probe| schedule.is_in_flight(probe)));
    assert!(!schedule.finish(&probes[8], Found::Passed, now), "it was preempted");
    probes.retain(|probe| schedule.is_in_flight(probe));
    let share = |targets: &[CheckTarget]| probes.iter().filter(|probe| targets.contains(&probe.watched)).count();
    assert_eq!(Vec::from_iter(all.chunks(20).map(share)), [3, 3, 3]);
}

/// Each letter is a result: passed, failed, or `F` for full. Columns: results, whether it is up, whether it counts as full.
#[test]
fn a_full_server_keeps_its_status() {
    for (results, up, is_full) in [
        ("FFFF", None, true),
        ("pFFFF", Some(true), true),
        ("fffFFFF", Some(false), true),
        ("pffFff", Some(true), false),
        ("pFfff", Some(false), false),
        ("fffpFp", Some(true), true),
        ("pFpp", Some(true), false),
    ] {
        let target = watched(1, 1000);
        let mut schedule = Schedule::new(7, 1);
        schedule.set_targets([&target], Instant::now());
        for letter in results.chars() {
            let due = schedule.next_due().expect("a probe waits");
            let probe = schedule.start(due).expect("it is due");
            let result = match letter {
                'p' => Found::Passed,
                'f' => Found::Failed("refused".to_owned()),
                _ => Found::Full("too many clients".to_owned()),
            };
            schedule.finish(&probe, result, due);
            if letter == 'F' {
                assert!(schedule.next_due() >= Some(due + Duration::from_secs(1)), "{results}");
            }
        }
        assert_eq!(schedule.local_health(&target).map(|health| health.up), up, "{results}");
        assert_eq!(schedule.full_reason(&target).is_some(), is_full, "{results}");
        schedule.set_targets([], Instant::now());
        assert_eq!(schedule.full().count(), 0);
    }
}
