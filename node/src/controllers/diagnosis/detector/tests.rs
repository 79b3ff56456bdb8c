use guideway_plan::plan::ListenerName;

use super::*;

fn subject() -> Subject {
    Subject {
        listener: ListenerName {
            namespace: "default".to_owned(),
            gateway: "edge".to_owned(),
            listener: "pg".to_owned(),
        },
        route: "default/pg".to_owned(),
    }
}

#[test]
fn a_change_of_the_service_ends_its_diagnoses_until_they_recur() {
    let mut fixture = Fixture::default();
    let follow = |fixture: &mut Fixture, has_changed| {
        fixture.detector.follow_changes(fixture.now, |_| has_changed);
        fixture.second(Cause::NoEndpoints, 0, 0)
    };
    fixture.second(Cause::NoEndpoints, 6, 6);
    assert_eq!(follow(&mut fixture, false), [Cause::NoEndpoints]);
    assert_eq!(follow(&mut fixture, true), []);
    assert_eq!(fixture.seconds(30, Cause::NoEndpoints, 0, 0), []);
    assert_eq!(fixture.second(Cause::NoEndpoints, 3, 3), [Cause::NoEndpoints]);
}

/// Maximum one-second samples between the third occurrence and the diagnosis: the time allowed for replies.
const MAX_SAMPLES: u64 = 2;

/// Feeds the detector one listener-route pair, second by second.
#[derive(Default)]
struct Fixture {
    detector: Detector,
    counts: Counts,
    no_ports_count: u64,
    now: u64,
}

impl Fixture {
    /// Advances one second, with `seen` failures out of `of`.
    fn second(&mut self, cause: Cause, seen: u64, of: u64) -> Vec<Cause> {
        self.counts.seen[cause.index()] += seen;
        self.counts.of[cause.basis() as usize] += of;
        if cause.basis() == Basis::Requests {
            self.counts.of[Basis::FirstRequests as usize] += of;
        }
        self.now += 1;
        let counts = BTreeMap::from([(subject(), self.counts)]);
        self.detector.sample(self.now, counts, 1 + self.no_ports_count);
        let findings = self.detector.findings().remove(&subject()).unwrap_or_default();
        findings.iter().map(|finding| finding.cause).collect()
    }

    fn seconds(&mut self, count: u64, cause: Cause, seen: u64, of: u64) -> Vec<Cause> {
        (0..count)
            .map(|_| self.second(cause, seen, of))
            .last()
            .unwrap_or_default()
    }
}

#[test]
fn third_failure_raises_diagnosis() {
    let mut fixture = Fixture::default();
    let timeout = Cause::ConnectTimeout;
    fixture.counts.endpoints[timeout.index()] = Some(([192, 0, 2, 1], 80).into());
    assert_eq!(fixture.second(timeout, 2, 2), []);
    assert_eq!(fixture.second(timeout, 1, 1), [timeout]);
    let expected = Finding {
        cause: timeout,
        seen: 3,
        of: 3,
        seconds: 2,
        endpoint: Some(([192, 0, 2, 1], 80).into()),
        detail: None,
    };
    assert_eq!(fixture.detector.findings()[&subject()], std::slice::from_ref(&expected));
    // The diagnosis keeps its first counts, because each update would be a log entry.
    fixture.seconds(60, timeout, 5, 5);
    assert_eq!(fixture.detector.findings()[&subject()], [expected]);
    assert_eq!(fixture.detector.findings().values().flatten().count(), 1);
}

#[test]
fn every_cause_is_raised_promptly() {
    for cause in Cause::ALL {
        // At startup and after a long idle period, with the failures spread over one or three seconds.
        for (silence, each) in [(1, 3), (1, 1), (60, 3), (60, 1)] {
            let mut fixture = Fixture::default();
            fixture.seconds(silence, cause, 0, 0);
            let mut found = Vec::new();
            let mut samples = 0;
            for second in 0.. {
                let seen = if second * each < 3 { each } else { 0 };
                samples += u64::from(seen == 0);
                if cause == Cause::RepliesFromElsewhere {
                    fixture.no_ports_count += seen;
                }
                found = fixture.second(cause, seen, seen);
                if found.contains(&cause) || samples == MAX_SAMPLES {
                    break;
                }
            }
            assert!(found.contains(&cause), "{cause:?} after {samples} looks: {found:?}");
        }
    }
}

#[test]
fn partial_denial_raises_nothing() {
    let denials = Cause::ALL.into_iter().filter(|cause| cause.spares_served());
    for cause in denials.chain([Cause::SessionLimit]) {
        let mut fixture = Fixture::default();
        // One client in a thousand is admitted.
        assert_eq!(fixture.seconds(60, cause, 999, 1000), [], "{cause:?}");
        assert_eq!(fixture.seconds(30, cause, 10, 10), [cause], "every client is refused");
        let mut fixture = Fixture::default();
        fixture.counts.served = 1;
        let found = fixture.seconds(60, cause, 10, 10);
        // At the session limit, existing sessions do not show that new ones are admitted.
        assert_eq!(found.is_empty(), cause != Cause::SessionLimit, "{cause:?}");
    }
}

#[test]
fn session_limit_clears_when_others_are_admitted() {
    let mut fixture = Fixture::default();
    let limit = Cause::SessionLimit;
    assert_eq!(
        fixture.seconds(3, limit, 10, 10),
        [limit],
        "no client has been admitted yet"
    );
    for _ in 0..60 {
        fixture.counts.served += 1;
        assert_eq!(fixture.seconds(3, limit, 10, 10), []);
    }
    assert_eq!(
        fixture.seconds(30, limit, 10, 10),
        [limit],
        "no client is admitted any more"
    );
}

#[test]
fn admissions_and_refusals_share_a_window() {
    for (refused_at, admitted_at) in (0..25).flat_map(|second| (1..10).map(move |later| (second, second + later))) {
        let mut fixture = Fixture::default();
        let limit = Cause::SessionLimit;
        for second in 0..60 {
            let seen = if second == refused_at { 5 } else { 0 };
            fixture.counts.served += u64::from(second == admitted_at);
            let found = fixture.second(limit, seen, seen);
            assert!(
                found.is_empty() || (refused_at..admitted_at).contains(&second),
                "in second {second}: refused at {refused_at}, let in at {admitted_at}"
            );
        }
    }
}

#[test]
fn keepalives_need_no_reply() {
    let mut fixture = Fixture::default();
    for _ in 0..60 {
        fixture.counts.of[Basis::Requests as usize] += 5;
        assert_eq!(fixture.second(Cause::NoReplies, 0, 0), []);
    }
}

#[test]
fn rate_below_threshold_raises_nothing() {
    for cause in Cause::ALL.into_iter().filter(|cause| cause.basis() != Basis::Requests) {
        let mut fixture = Fixture::default();
        let few = cause.share_percent() - 1;
        assert_eq!(fixture.seconds(60, cause, few, 100), [], "{cause:?}");
        assert_eq!(fixture.seconds(30, cause, few + 1, 100), [cause]);
    }
}

#[test]
fn diagnosis_clears_only_after_recovery() {
    let mut fixture = Fixture::default();
    let refused = Cause::ConnectRefused;
    assert_eq!(fixture.second(refused, 10, 10), [refused]);
    // An idle period is no evidence of recovery.
    assert_eq!(fixture.seconds(QUIET_SECONDS - 1, refused, 0, 0), [refused]);
    // Two sessions are too few to tell.
    assert_eq!(fixture.second(refused, 1, 2), [refused]);
    assert_eq!(
        fixture.seconds(30, refused, 4, 100),
        [refused],
        "the rate is above half the threshold"
    );
    assert_eq!(fixture.seconds(30, refused, 0, 100), []);
}

#[test]
fn diagnosis_expires_after_quiet_period() {
    let mut fixture = Fixture::default();
    let silent = Cause::EndpointSilent;
    assert_eq!(fixture.second(silent, 3, 3), [silent]);
    assert_eq!(fixture.seconds(QUIET_SECONDS - 1, silent, 0, 0), [silent]);
    assert_eq!(fixture.second(silent, 0, 0), []);
}

#[test]
fn replies_get_a_grace_period() {
    let mut fixture = Fixture::default();
    let none = Cause::NoReplies;
    assert_eq!(fixture.second(none, 0, 3), [], "the replies may be on their way");
    fixture.counts.of[Basis::Replies as usize] += 3;
    assert_eq!(fixture.seconds(20, none, 0, 0), []);
    assert_eq!(fixture.second(none, 0, 5), []);
    assert_eq!(fixture.seconds(20, none, 0, 1), [none]);
    // One reply shows that the return path works.
    fixture.counts.of[Basis::Replies as usize] += 1;
    assert_eq!(fixture.seconds(3, none, 0, 1), []);
}

#[test]
fn no_port_datagrams_indicate_misaddressed_replies() {
    let mut fixture = Fixture::default();
    fixture.seconds(20, Cause::NoReplies, 0, 0);
    let mut found = Vec::new();
    for _ in 0..5 {
        fixture.no_ports_count += 2;
        found = fixture.second(Cause::NoReplies, 0, 2);
    }
    assert_eq!(found, [Cause::RepliesFromElsewhere, Cause::NoReplies]);

    // Refused datagrams already explain the `udpNoPorts` count.
    let mut fixture = Fixture::default();
    fixture.seconds(20, Cause::NoReplies, 0, 0);
    for _ in 0..5 {
        fixture.no_ports_count += 2;
        fixture.counts.of[Basis::Requests as usize] += 2;
        fixture.counts.of[Basis::FirstRequests as usize] += 2;
        found = fixture.second(Cause::DatagramsRefused, 2, 0);
    }
    assert_eq!(found, [Cause::DatagramsRefused, Cause::NoReplies]);
}

#[test]
fn counter_resets_and_removed_routes_clear_diagnoses() {
    let mut fixture = Fixture::default();
    let refused = Cause::ConnectRefused;
    assert_eq!(fixture.seconds(5, refused, 10, 10), [refused]);
    fixture.counts = Counts::default();
    assert_eq!(fixture.seconds(30, refused, 0, 100), []);
    fixture.seconds(30, refused, 100, 100);
    assert_eq!(fixture.detector.findings().values().flatten().count(), 1);
    fixture.detector.sample(fixture.now + 1, BTreeMap::new(), 1);
    assert_eq!(
        (
            fixture.detector.findings().values().flatten().count(),
            fixture.detector.findings()
        ),
        (0, BTreeMap::new())
    );
}

#[test]
fn one_way_loss_latches_until_quiet() {
    let refused = Cause::DatagramsRefused;
    let mut fixture = Fixture::default();
    let second = |fixture: &mut Fixture, lost| {
        fixture.counts.one_way_refused += lost;
        fixture.counts.of[Basis::Requests as usize] += 1000;
        fixture.second(refused, lost, 0)
    };
    assert_eq!(second(&mut fixture, 0), []);
    assert_eq!(second(&mut fixture, 1), [refused]);
    for _ in 1..QUIET_SECONDS {
        assert_eq!(second(&mut fixture, 0), [refused]);
    }
    assert_eq!(second(&mut fixture, 0), []);
}
