//! The probe scheduler, with an interval per endpoint and jitter.
//!
//! ```text
//!   wait ── due ──▶ start ──▶ (probe) ──▶ finish ──▶ wait
//! ```
//!
//! Each endpoint has at most one probe in flight. At the concurrency limit the namespaces share the slots fairly, and
//! each one's due probes wait in deadline order. A probe is cancelled when its target is removed, or another takes its slot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_plan::health::{CheckTarget, LocalHealth};

use super::machine::{FAST_INTERVAL_DIVISOR, LocalStatus, MIN_INTERVAL, Machine};
use super::random::Random;
use super::slots::{Slots, Started};

/// The maximum jitter is the interval divided by this. It desynchronizes endpoints that were added together.
const JITTER_DIVISOR: u32 = 10;

/// However long its interval is, a new endpoint is probed within this time, because `guideway expose` waits for that.
const MAX_FIRST_DELAY: Duration = Duration::from_secs(10);

/// The health check targets and their next probe times.
#[derive(Debug)]
pub struct Schedule {
    targets: BTreeMap<CheckTarget, Target>,
    /// The targets that are down, which are listed after every change of a status.
    down: BTreeSet<CheckTarget>,
    /// The targets whose servers are full.
    full: BTreeMap<CheckTarget, Full>,
    slots: Slots,
    random: Random,
    last_probe_id: u64,
}

/// One endpoint under one check.
#[derive(Clone, Debug)]
struct Target {
    /// The namespace whose share its probes use.
    namespace: Arc<str>,
    machine: Machine,
    last: Option<Finding>,
    /// Whether the last failure was [`Found::Unreachable`].
    is_unreachable: bool,
    stage: Stage,
}

/// A server's last answer that it is full.
#[derive(Clone, Debug)]
struct Full {
    reason: String,
    /// The other results since. It takes the check's `healthy_threshold` of them, so that a server at its limit is not reported anew
    /// with every probe.
    later_results: u32,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    Waiting(Instant),
    /// The probe's start time and ID.
    InFlight(Instant, u64),
}

/// A completed probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// When the probe finished.
    pub at: Instant,
    /// How long it took.
    pub took: Duration,
    /// The result.
    pub found: Found,
}

/// The result of a probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// The endpoint responded as expected.
    Passed,
    /// The check failed, for the given reason.
    Failed(String),
    /// The check failed without an answer from the endpoint's server, for the given reason.
    Unreachable(String),
    /// The server answered that it takes no more connections. So it is alive, and keeps its status.
    Full(String),
    /// A local error prevented the probe. This does not affect the endpoint's status.
    Nothing(String),
}

/// A probe that is to be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Turn {
    /// The endpoint and its health check.
    pub watched: CheckTarget,
    /// The probe ID.
    pub number: u64,
    /// Time from when the probe was due until it started.
    pub late: Duration,
}

impl Schedule {
    /// Creates an empty schedule with a concurrency limit of `max_in_flight`, or 1 if that is 0.
    pub fn new(seed: u64, max_in_flight: usize) -> Schedule {
        Schedule {
            targets: BTreeMap::new(),
            down: BTreeSet::new(),
            full: BTreeMap::new(),
            slots: Slots::new(max_in_flight.max(1)),
            random: Random::new(seed),
            last_probe_id: 0,
        }
    }

    /// [`Schedule::set_namespaced_targets`] with one namespace for all.
    pub fn set_targets<'a>(&mut self, wanted: impl IntoIterator<Item = &'a CheckTarget>, now: Instant) {
        self.set_namespaced_targets(wanted.into_iter().map(|watched| (watched, "")), now);
    }

    /// Replaces the targets, each with the namespace whose share of the slots it uses. Existing ones keep their state,
    /// and new ones are probed within their interval.
    pub fn set_namespaced_targets<'a>(
        &mut self,
        wanted: impl IntoIterator<Item = (&'a CheckTarget, &'a str)>,
        now: Instant,
    ) {
        let wanted: BTreeMap<&CheckTarget, &str> = wanted.into_iter().collect();
        self.targets.retain(|watched, target| {
            let namespace = wanted.get(watched).copied();
            if namespace == Some(&target.namespace) {
                return true;
            }
            let due = match target.stage {
                Stage::Waiting(due) => {
                    self.slots.dequeue(&target.namespace, due, watched);
                    due
                }
                Stage::InFlight(_, id) => {
                    self.slots.release(&target.namespace, id);
                    now
                }
            };
            let Some(namespace) = namespace else { return false };
            (target.namespace, target.stage) = (namespace.into(), Stage::Waiting(due));
            self.slots.enqueue(&target.namespace, due, watched);
            true
        });
        self.down.retain(|watched| self.targets.contains_key(watched));
        self.full.retain(|watched, _| self.targets.contains_key(watched));
        for (watched, namespace) in wanted {
            if !self.targets.contains_key(watched) {
                // A long retry interval must not delay the first probe.
                let default = Duration::from_millis(watched.check.interval_ms) / FAST_INTERVAL_DIVISOR;
                let spread = Machine::default()
                    .interval(&watched.check)
                    .min(default.clamp(MIN_INTERVAL, MAX_FIRST_DELAY));
                let due = now + self.random.part_of(spread);
                let target = Target {
                    namespace: namespace.into(),
                    machine: Machine::default(),
                    last: None,
                    is_unreachable: false,
                    stage: Stage::Waiting(due),
                };
                self.slots.enqueue(&target.namespace, due, watched);
                self.targets.insert(watched.clone(), target);
            }
        }
    }

    /// When [`Schedule::start`] will next return a probe; `None` if none is waiting that could get a slot.
    pub fn next_due(&self) -> Option<Instant> {
        self.slots.next().map(|(due, _)| *due)
    }

    /// The next probe to send, if one is due. It may cancel a probe of another namespace.
    pub fn start(&mut self, now: Instant) -> Option<Turn> {
        let number = self.last_probe_id + 1;
        let Started { probe, preempted } = self.slots.start(number, now)?;
        self.last_probe_id = number;
        if let Some((due, watched)) = preempted
            && let Some(target) = self.targets.get_mut(&watched)
        {
            target.stage = Stage::Waiting(due);
        }
        let (due, watched) = probe;
        if let Some(target) = self.targets.get_mut(&watched) {
            target.stage = Stage::InFlight(now, number);
        }
        Some(Turn {
            watched,
            number,
            late: now.saturating_duration_since(due),
        })
    }

    /// Whether a probe has started, and has neither finished nor been cancelled.
    pub fn is_in_flight(&self, probe: &Turn) -> bool {
        let stage = self.targets.get(&probe.watched).map(|target| target.stage);
        matches!(stage, Some(Stage::InFlight(_, number)) if number == probe.number)
    }

    /// The namespace and the due time of each probe that was due before `time`, and is still waiting.
    pub fn overdue(&self, time: Instant) -> impl Iterator<Item = (&str, Instant)> {
        self.slots.due_before(time).map(|(namespace, due)| (&**namespace, due))
    }

    /// Whether a target's last failure was [`Found::Unreachable`].
    pub(crate) fn is_unreachable(&self, watched: &CheckTarget) -> bool {
        self.targets.get(watched).is_some_and(|target| target.is_unreachable)
    }

    /// The namespace whose share a target uses.
    pub(crate) fn namespace(&self, watched: &CheckTarget) -> &str {
        self.targets.get(watched).map_or("", |target| &target.namespace)
    }

    /// Records a probe's result, unless it was cancelled. Returns whether the endpoint's local status changed.
    pub fn finish(&mut self, probe: &Turn, result: Found, now: Instant) -> bool {
        let watched = &probe.watched;
        let Some(target) = self.targets.get_mut(watched) else {
            return false;
        };
        let since = match target.stage {
            Stage::InFlight(since, number) if number == probe.number => since,
            Stage::InFlight(..) | Stage::Waiting(_) => return false,
        };
        self.slots.release(&target.namespace, probe.number);
        let was_new = target.machine.status() == LocalStatus::Unknown;
        let changed = match result {
            Found::Passed => target.machine.on(true, &watched.check),
            Found::Failed(_) | Found::Unreachable(_) => {
                target.is_unreachable = matches!(result, Found::Unreachable(_));
                target.machine.on(false, &watched.check)
            }
            Found::Full(_) => {
                target.machine.on_full();
                false
            }
            Found::Nothing(_) => false,
        };
        if changed && target.machine.status() == LocalStatus::Down {
            self.down.insert(watched.clone());
        } else if changed {
            self.down.remove(watched);
        }
        let interval = match result {
            Found::Unreachable(_) => target.machine.unreachable_interval(&watched.check),
            // Faster probes would only compete with its clients.
            Found::Full(_) => Duration::from_millis(watched.check.interval_ms).max(MIN_INTERVAL),
            Found::Passed | Found::Failed(_) | Found::Nothing(_) => target.machine.interval(&watched.check),
        };
        track_full(&mut self.full, watched, &result);
        target.last = Some(Finding {
            at: now,
            took: now.saturating_duration_since(since),
            found: result,
        });
        let due = if changed && was_new {
            // Targets added together get their first probes in a burst, so spread them over the full interval now.
            since + self.random.part_of(interval)
        } else {
            since + interval + self.random.part_of(interval / JITTER_DIVISOR)
        };
        let due = due.max(now);
        target.stage = Stage::Waiting(due);
        self.slots.enqueue(&target.namespace, due, watched);
        changed
    }

    /// Probes a suspect endpoint as soon as the minimum interval allows. A check with a retry interval keeps its schedule, so
    /// that failing clients do not shorten the outage that it tolerates.
    pub fn hurry(&mut self, watched: &CheckTarget, now: Instant) {
        if watched.check.options.retry_interval_ms.is_some() {
            return;
        }
        let Some(target) = self.targets.get_mut(watched) else {
            return;
        };
        let soon = target
            .last
            .as_ref()
            .map_or(now, |last| (last.at + MIN_INTERVAL).max(now));
        if let Stage::Waiting(due) = target.stage
            && due > soon
        {
            self.slots.dequeue(&target.namespace, due, watched);
            self.slots.enqueue(&target.namespace, soon, watched);
            target.stage = Stage::Waiting(soon);
        }
    }

    /// The endpoint's local health status, or `None` while it is unknown.
    pub fn local_health(&self, watched: &CheckTarget) -> Option<LocalHealth> {
        let target = self.targets.get(watched)?;
        let up = match target.machine.status() {
            LocalStatus::Unknown => return None,
            LocalStatus::Up => true,
            LocalStatus::Down => false,
        };
        let reason = match target.last.as_ref().map(|last| &last.found) {
            Some(Found::Failed(reason) | Found::Unreachable(reason) | Found::Full(reason)) if !up => reason.clone(),
            Some(Found::Failed(_) | Found::Unreachable(_) | Found::Full(_) | Found::Passed | Found::Nothing(_))
            | None => String::new(),
        };
        let opinion = LocalHealth {
            unreachable: !up && target.is_unreachable,
            ..LocalHealth::new(up, reason)
        };
        Some(opinion.bounded())
    }

    /// The endpoint's last completed probe.
    pub fn last(&self, watched: &CheckTarget) -> Option<&Finding> {
        self.targets.get(watched)?.last.as_ref()
    }

    /// The endpoints that are down on this node, with the reasons.
    pub fn down(&self) -> BTreeMap<CheckTarget, LocalHealth> {
        let health = |watched: &CheckTarget| Some((watched.clone(), self.local_health(watched)?));
        self.down.iter().filter_map(health).collect()
    }

    /// The endpoints whose servers are full, with their answers.
    pub fn full(&self) -> impl Iterator<Item = (&CheckTarget, &str)> {
        self.full.iter().map(|(watched, full)| (watched, full.reason.as_str()))
    }

    /// The answer of an endpoint's server, while it counts as full.
    pub fn full_reason(&self, watched: &CheckTarget) -> Option<&str> {
        Some(&self.full.get(watched)?.reason)
    }

    /// Endpoints that are checked.
    pub fn targets(&self) -> impl Iterator<Item = &CheckTarget> {
        self.targets.keys()
    }

    /// The number of targets and of probes in flight.
    pub fn stats(&self) -> [usize; 2] {
        [self.targets.len(), self.slots.in_flight()]
    }
}

fn track_full(all: &mut BTreeMap<CheckTarget, Full>, watched: &CheckTarget, result: &Found) {
    match result {
        Found::Full(reason) => {
            let full = Full {
                reason: reason.clone(),
                later_results: 0,
            };
            all.insert(watched.clone(), full);
        }
        Found::Passed | Found::Failed(_) | Found::Unreachable(_) => {
            let Some(full) = all.get_mut(watched) else { return };
            full.later_results += 1;
            if full.later_results >= watched.check.healthy_threshold {
                all.remove(watched);
            }
        }
        Found::Nothing(_) => {}
    }
}
