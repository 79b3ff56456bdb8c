use guideway_model::plan::ListenerName;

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

/// Looks, a second apart, between the one that has counted a cause for the third time and the one that names it, at most, where
/// nothing else is seen: so long replies may take.
const LOOKS: u64 = 2;

/// A node whose one subject is counted second by second.
#[derive(Default)]
struct Scene {
    judge: Detector,
    counts: Counts,
    strays: u64,
    now: u64,
}

impl Scene {
    /// A second goes by in which a cause is seen, so often out of so many.
    fn second(&mut self, cause: Cause, seen: u64, of: u64) -> Vec<Cause> {
        self.counts.seen[cause.index()] += seen;
        self.counts.of[cause.basis() as usize] += of;
        if cause.basis() == Basis::Requests {
            self.counts.of[Basis::FirstRequests as usize] += of;
        }
        self.now += 1;
        let counts = BTreeMap::from([(subject(), self.counts)]);
        self.judge.look(self.now, counts, 1 + self.strays);
        let findings = self.judge.findings().remove(&subject()).unwrap_or_default();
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
fn three_failures_are_named_with_their_numbers_and_two_are_not() {
    let mut scene = Scene::default();
    let timeout = Cause::ConnectTimeout;
    scene.counts.endpoints[timeout.index()] = Some(([192, 0, 2, 1], 80).into());
    assert_eq!(scene.second(timeout, 2, 2), []);
    assert_eq!(scene.second(timeout, 1, 1), [timeout]);
    let expected = Finding {
        cause: timeout,
        seen: 3,
        of: 3,
        seconds: 2,
        endpoint: Some(([192, 0, 2, 1], 80).into()),
        detail: None,
    };
    assert_eq!(scene.judge.findings()[&subject()], std::slice::from_ref(&expected));
    // What follows does not change what was said: each change would be written to the log.
    scene.seconds(60, timeout, 5, 5);
    assert_eq!(scene.judge.findings()[&subject()], [expected]);
    assert_eq!(scene.judge.count(), 1);
}

#[test]
fn a_cause_is_named_within_a_few_looks_of_the_third_time() {
    for cause in Cause::ALL {
        // After a start and after a long silence, within one second and within three.
        for (silence, each) in [(1, 3), (1, 1), (60, 3), (60, 1)] {
            let mut scene = Scene::default();
            scene.seconds(silence, cause, 0, 0);
            let mut found = Vec::new();
            let mut looks = 0;
            for second in 0.. {
                let seen = if second * each < 3 { each } else { 0 };
                looks += u64::from(seen == 0);
                if cause == Cause::RepliesFromElsewhere {
                    scene.strays += seen;
                }
                found = scene.second(cause, seen, seen);
                if found.contains(&cause) || looks == LOOKS {
                    break;
                }
            }
            assert!(found.contains(&cause), "{cause:?} after {looks} looks: {found:?}");
        }
    }
}

#[test]
fn who_is_turned_away_while_others_are_served_is_no_trouble() {
    let turned_away = Cause::ALL.into_iter().filter(|cause| cause.spares_served());
    for cause in turned_away.chain([Cause::SessionLimit]) {
        let mut scene = Scene::default();
        // One in a thousand comes in.
        assert_eq!(scene.seconds(60, cause, 999, 1000), [], "{cause:?}");
        assert_eq!(scene.seconds(30, cause, 10, 10), [cause], "nobody does");
        let mut scene = Scene::default();
        scene.counts.served = 1;
        let found = scene.seconds(60, cause, 10, 10);
        // Where there are as many as there may be, those that live say nothing.
        assert_eq!(found.is_empty(), cause != Cause::SessionLimit, "{cause:?}");
    }
}

#[test]
fn a_limit_that_one_client_meets_is_no_trouble_while_others_come_in_and_stay() {
    let mut scene = Scene::default();
    let limit = Cause::SessionLimit;
    assert_eq!(scene.seconds(3, limit, 10, 10), [limit], "nobody else has come yet");
    for _ in 0..60 {
        scene.counts.served += 1;
        assert_eq!(scene.seconds(3, limit, 10, 10), []);
    }
    assert_eq!(scene.seconds(30, limit, 10, 10), [limit], "nobody comes in any more");
}

#[test]
fn who_has_come_in_counts_for_as_long_as_those_who_were_refused() {
    for (refused_at, let_in_at) in (0..25).flat_map(|second| (1..10).map(move |later| (second, second + later))) {
        let mut scene = Scene::default();
        let limit = Cause::SessionLimit;
        for second in 0..60 {
            let seen = if second == refused_at { 5 } else { 0 };
            scene.counts.served += u64::from(second == let_in_at);
            let found = scene.second(limit, seen, seen);
            assert!(
                found.is_empty() || (refused_at..let_in_at).contains(&second),
                "in second {second}: refused at {refused_at}, let in at {let_in_at}"
            );
        }
    }
}

#[test]
fn keepalives_of_clients_that_were_answered_before_need_no_reply() {
    let mut scene = Scene::default();
    for _ in 0..60 {
        scene.counts.of[Basis::Requests as usize] += 5;
        assert_eq!(scene.second(Cause::NoReplies, 0, 0), []);
    }
}

#[test]
fn a_few_among_many_are_everyday() {
    for cause in Cause::ALL.into_iter().filter(|cause| cause.basis() != Basis::Requests) {
        let mut scene = Scene::default();
        let few = cause.share_percent() - 1;
        assert_eq!(scene.seconds(60, cause, few, 100), [], "{cause:?}");
        assert_eq!(scene.seconds(30, cause, few + 1, 100), [cause]);
    }
}

#[test]
fn a_cause_is_over_when_traffic_flows_again_and_not_before() {
    let mut scene = Scene::default();
    let refused = Cause::ConnectRefused;
    assert_eq!(scene.second(refused, 10, 10), [refused]);
    // No traffic tells nothing.
    assert_eq!(scene.seconds(QUIET_SECONDS - 1, refused, 0, 0), [refused]);
    // Two sessions are too few to tell.
    assert_eq!(scene.second(refused, 1, 2), [refused]);
    assert_eq!(
        scene.seconds(30, refused, 4, 100),
        [refused],
        "it is less, but not gone"
    );
    assert_eq!(scene.seconds(30, refused, 0, 100), []);
}

#[test]
fn a_cause_that_is_not_seen_for_long_is_over() {
    let mut scene = Scene::default();
    let silent = Cause::EndpointSilent;
    assert_eq!(scene.second(silent, 3, 3), [silent]);
    assert_eq!(scene.seconds(QUIET_SECONDS - 1, silent, 0, 0), [silent]);
    assert_eq!(scene.second(silent, 0, 0), []);
}

#[test]
fn requests_are_given_time_to_be_answered() {
    let mut scene = Scene::default();
    let none = Cause::NoReplies;
    assert_eq!(scene.second(none, 0, 3), [], "the replies may be on their way");
    scene.counts.of[Basis::Replies as usize] += 3;
    assert_eq!(scene.seconds(20, none, 0, 0), []);
    assert_eq!(scene.second(none, 0, 5), []);
    assert_eq!(scene.seconds(20, none, 0, 1), [none]);
    // One reply is enough: the way is open.
    scene.counts.of[Basis::Replies as usize] += 1;
    assert_eq!(scene.seconds(3, none, 0, 1), []);
}

#[test]
fn datagrams_that_no_socket_takes_tell_of_replies_from_elsewhere() {
    let mut scene = Scene::default();
    scene.seconds(20, Cause::NoReplies, 0, 0);
    let mut found = Vec::new();
    for _ in 0..5 {
        scene.strays += 2;
        found = scene.second(Cause::NoReplies, 0, 2);
    }
    assert_eq!(found, [Cause::RepliesFromElsewhere, Cause::NoReplies]);

    // Where datagrams are refused, those are the ones that no socket takes.
    let mut scene = Scene::default();
    scene.seconds(20, Cause::NoReplies, 0, 0);
    for _ in 0..5 {
        scene.strays += 2;
        scene.counts.of[Basis::Requests as usize] += 2;
        scene.counts.of[Basis::FirstRequests as usize] += 2;
        found = scene.second(Cause::DatagramsRefused, 2, 0);
    }
    assert_eq!(found, [Cause::DatagramsRefused, Cause::NoReplies]);
}

#[test]
fn counts_that_begin_anew_are_no_news_and_subjects_that_go_take_their_findings_along() {
    let mut scene = Scene::default();
    let refused = Cause::ConnectRefused;
    assert_eq!(scene.seconds(5, refused, 10, 10), [refused]);
    scene.counts = Counts::default();
    assert_eq!(scene.seconds(30, refused, 0, 100), []);
    scene.seconds(30, refused, 100, 100);
    assert_eq!(scene.judge.count(), 1);
    scene.judge.look(scene.now + 1, BTreeMap::new(), 1);
    assert_eq!((scene.judge.count(), scene.judge.findings()), (0, BTreeMap::new()));
}

#[test]
fn one_refused_datagram_of_a_one_way_flow_is_named_until_it_has_been_quiet() {
    let refused = Cause::DatagramsRefused;
    let mut scene = Scene::default();
    let second = |scene: &mut Scene, lost| {
        scene.counts.one_way_refused += lost;
        scene.counts.of[Basis::Requests as usize] += 1000;
        scene.second(refused, lost, 0)
    };
    assert_eq!(second(&mut scene, 0), []);
    assert_eq!(second(&mut scene, 1), [refused]);
    for _ in 1..QUIET_SECONDS {
        assert_eq!(second(&mut scene, 0), [refused]);
    }
    assert_eq!(second(&mut scene, 0), []);
}
