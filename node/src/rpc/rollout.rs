//! Observes the endpoints and the traffic of routes for a few seconds after a change.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join_all, select_ok};
use guideway_api::ports::{RolloutQuery, RouteObservation};
use guideway_dataplane::DataPlane;
use guideway_health::Prober;
use guideway_plan::diagnosis::{Basis, Cause, Counts, Finding, Subject};
use guideway_plan::health::{CheckTarget, Probe};
use guideway_resources::ObjectKey;
use guideway_state::{State, serving};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::data_path::DataPath;
use crate::data_path::own_addresses::Restrictions;

/// Connections that one request opens to endpoints without a health check. Routes beyond it are judged by their traffic.
const MAX_CONNECTS: usize = 128;
const CONNECTS_PER_ROUTE: usize = 4;
/// Allows for one lost SYN, and ends within the window.
const CONNECT_TIMEOUT_MS: u64 = 2500;
/// The last part of the window. A datagram that is sent in it may still get its reply.
const REPLY_TIME: Duration = Duration::from_secs(1);
/// The first part of the window, in which the workers flush what they counted under the previous plan.
const FLUSH_TIME: Duration = Duration::from_millis(300);

type Sample = BTreeMap<Subject, Counts>;

pub(super) async fn observe(
    data_path: &DataPath,
    prober: &Prober,
    routes: &[(ObjectKey, bool)],
) -> Option<Vec<RouteObservation>> {
    if routes.is_empty() {
        return Some(Vec::new());
    }
    let (state, mut budget, mut connects) = (data_path.state(), MAX_CONNECTS, Vec::new());
    let restrictions = Restrictions::of(&state);
    for (route, probes) in routes {
        let checks = active_checks(&state, route);
        let mut targets = serving::connect_targets(&state, route);
        targets.retain(|target| *probes && checks.iter().all(|check| check.endpoint != *target));
        let own = restrictions.on_this_node();
        targets.retain(|target| !own.forbids_probe(&state, route, target.ip()));
        targets.truncate(if budget < CONNECTS_PER_ROUTE {
            0
        } else {
            CONNECTS_PER_ROUTE
        });
        budget -= targets.len();
        // Collected first, because `hurry` iterates while it holds the lock that `last` takes.
        let unprobed = Vec::from_iter(checks.iter().filter(|check| *probes && prober.last(check).is_none()));
        prober.hurry(unprobed);
        connects.push(connect(prober, targets));
    }
    let (connected, samples) = tokio::join!(join_all(connects), samples(data_path));
    let samples = samples?;
    let forwarding = Arc::clone(data_path.forwarding());
    let unconfigured = spawn_blocking(move || forwarding.forwarder.unconfigured_endpoints())
        .await
        .ok()?;
    let observations = routes.iter().zip(connected).map(|((route, _), connected)| {
        let mut observation = RouteObservation {
            probe: probe_result(prober, &active_checks(&state, route), connected),
            failures: Vec::new(),
            totals: vec![0; Basis::COUNT],
        };
        let subjects = serving::subjects(&state, route).into_iter();
        let (unrouted, routed): (Vec<_>, Vec<_>) = subjects.partition(|subject| subject.route.is_empty());
        let counts =
            |subject: &Subject| (samples.each_ref()).map(|sample| sample.get(subject).copied().unwrap_or_default());
        // A TLS listener counts the sessions that it routes too, which would halve the share of every later failure.
        let has_sessions = routed.iter().any(|subject| new_sessions(&counts(subject)) > 0);
        for subject in routed.iter().chain(unrouted.iter().filter(|_| !has_sessions)) {
            observation.failures.extend(unconfigured.get(subject).cloned());
            add_counts(&mut observation, &counts(subject));
        }
        observation
    });
    Some(observations.collect())
}

fn active_checks(state: &State, route: &ObjectKey) -> Vec<CheckTarget> {
    let watched = state.check_targets_of(route);
    watched
        .iter()
        .filter(|one| !matches!(one.check.probe, Probe::Sessions | Probe::Agent))
        .cloned()
        .collect()
}

/// Whether any target accepts a connection; `None` without targets.
async fn connect(prober: &Prober, targets: Vec<SocketAddr>) -> Option<Result<(), String>> {
    if targets.is_empty() {
        return None;
    }
    let attempts = targets
        .into_iter()
        .map(|target| prober.connect_once(target, CONNECT_TIMEOUT_MS).boxed());
    Some(select_ok(attempts).await.map(drop))
}

fn probe_result(
    prober: &Prober,
    checks: &[CheckTarget],
    connected: Option<Result<(), String>>,
) -> Option<Result<(), String>> {
    let last = |check| {
        prober
            .last(check)
            .map(|last| last.passed.then_some(()).ok_or(last.reason))
    };
    let results: Vec<_> = checks.iter().map(last).chain(connected.map(Some)).collect();
    if results.is_empty() || results.contains(&Some(Ok(()))) {
        return Some(Ok(()));
    }
    results.into_iter().collect::<Option<Vec<_>>>()?.pop()
}

/// The counters at the start of the window, before its last part, and at its end.
async fn samples(data_path: &DataPath) -> Option<[Sample; 3]> {
    let mut samples = Vec::new();
    for pause in [FLUSH_TIME, RolloutQuery::WINDOW - FLUSH_TIME - REPLY_TIME, REPLY_TIME] {
        sleep(pause).await;
        let mut sample = data_path.block_on_sessions(DataPlane::failure_counts).await?;
        data_path.forwarding().add_failure_counts(&mut sample);
        samples.push(sample);
    }
    samples.try_into().ok()
}

/// The sessions that were served or failed in the window. An older session that ends in it says nothing about the change.
fn new_sessions([first, _, last]: &[Counts; 3]) -> u64 {
    let ended_or_open = |counts: &Counts| counts.of[Basis::Sessions as usize] + counts.served;
    ended_or_open(last).saturating_sub(ended_or_open(first))
}

fn add_counts(observation: &mut RouteObservation, samples @ [first, middle, last]: &[Counts; 3]) {
    let until = |end: &Counts, basis: usize| end.of[basis].saturating_sub(first.of[basis]);
    let mut totals: [u64; Basis::COUNT] = std::array::from_fn(|basis| until(last, basis));
    totals[Basis::Sessions as usize] = new_sessions(samples);
    let is_unanswered = totals[Basis::Replies as usize] == 0 && until(middle, Basis::FirstRequests as usize) > 0;
    for cause in Cause::ALL {
        let seen = match cause {
            Cause::NoReplies if is_unanswered => totals[Basis::Requests as usize],
            _ => last.seen[cause.index()].saturating_sub(first.seen[cause.index()]),
        };
        observation.failures.extend((seen > 0).then(|| Finding {
            cause,
            seen,
            of: totals[cause.basis() as usize],
            seconds: RolloutQuery::WINDOW.as_secs(),
            endpoint: last.endpoints[cause.index()],
            detail: None,
        }));
    }
    observation
        .totals
        .iter_mut()
        .zip(totals)
        .for_each(|(sum, total)| *sum += total);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(ended: u64, open: u64) -> Counts {
        let mut counts = Counts {
            served: open,
            ..Counts::default()
        };
        counts.of[Basis::Sessions as usize] = ended;
        counts
    }

    #[test]
    fn sessions_from_before_the_change_do_not_dilute_its_failures() {
        let total = |last| {
            let mut observation = RouteObservation {
                probe: None,
                failures: Vec::new(),
                totals: vec![0; Basis::COUNT],
            };
            add_counts(&mut observation, &[counts(100, 50), last, last]);
            observation.totals[Basis::Sessions as usize]
        };
        assert_eq!(
            total(counts(125, 30)),
            5,
            "20 older sessions ended, and 5 new ones failed"
        );
        assert_eq!(total(counts(105, 57)), 12, "5 new sessions failed, and 7 are open");
    }
}
