//! Plays the steps of one seed. A step is a request, a racing pair, or a rebuild from an export.
//!
//! In a race, one request is held before a read or before its proposal while the other runs to its end. So the seed decides the order,
//! and each of the two is judged at the moment at which it takes effect.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::Rc;

use hyper::Method;
use tokio::sync::oneshot;

use super::cluster::Cluster;
use super::generator::{Drawn, Generator, Profile};
use super::invariants::{self, Rival, Rule, Step, Violation};
use super::promises::Promises;
use super::random::Random;
use super::reach::ServiceName;
use super::request::{Answer, Intent, Way};
use super::snapshot::Snapshot;
use crate::cluster::Hold;

pub(super) const STEPS: u64 = 40;

#[derive(Clone, Copy)]
pub(super) struct Options {
    pub(super) checks_addresses: bool,
    /// Whether a run goes on after a failure.
    pub(super) surveys: bool,
}

#[derive(Default)]
pub(super) struct Report {
    pub(super) history: Vec<String>,
    /// The first failure of each rule.
    pub(super) failures: BTreeMap<Rule, Failure>,
    pub(super) counts: Counts,
}

pub(super) struct Failure {
    pub(super) step: u64,
    /// The number of lines that the history had.
    pub(super) lines: usize,
    /// The way in of the request, and whether it was overtaken; or else a rebuild.
    pub(super) kind: String,
    pub(super) detail: String,
}

#[derive(Default)]
pub(super) struct Counts {
    pub(super) sent: BTreeMap<Way, usize>,
    pub(super) accepted: BTreeMap<Way, usize>,
    /// The requests that another has overtaken with a change.
    pub(super) overtaken: usize,
    pub(super) rebuilds: usize,
}

struct Run<'a> {
    cluster: &'a Cluster,
    profile: Profile,
    options: Options,
    step: u64,
    /// The [`Failure::kind`] of what was judged last.
    kind: String,
    /// Whether the model can no longer say what clients reach.
    is_over: bool,
    now: Rc<Snapshot>,
    promises: Promises,
    report: Report,
}

/// Plays these of a seed's steps.
pub(super) async fn play(seed: u64, steps: &[u64], options: Options) -> Report {
    let profile = Profile::new(&mut Random::new(seed, STEPS));
    let cluster = Cluster::prepared(profile.pools).await;
    let now = Rc::new(Snapshot::take(&cluster, None).await);
    let mut run = Run {
        cluster: &cluster,
        options,
        step: 0,
        kind: String::new(),
        is_over: false,
        promises: Promises::new(&now),
        now,
        report: Report::default(),
        profile,
    };
    run.report
        .history
        .push(format!("address pools: {:?}", run.profile.pools));
    for &step in steps {
        run.step = step;
        Box::pin(run.play_step(&mut Random::new(seed, step))).await;
        // Once the plan and the services disagree, later failures would only be consequences.
        let mut failed = run.report.failures.keys();
        if run.is_over || failed.any(|Rule(invariant, _)| !options.surveys || *invariant == 1) {
            break;
        }
    }
    run.report
}

impl Run<'_> {
    async fn play_step(&mut self, random: &mut Random) {
        // Objects of the same second are ordered by their names.
        self.cluster.advance_clock(random.pick(&[10, 1000, 1000]));
        match random.below(100) {
            0..3 => self.rebuild().await,
            3..28 => self.race(random).await,
            _ => self.single(random).await,
        }
    }

    async fn draw(&self, random: &mut Random, rival: Option<&ServiceName>) -> Drawn {
        let mut generator = Generator {
            random,
            profile: &self.profile,
            cluster: self.cluster,
            now: &self.now,
            promises: &self.promises,
        };
        generator.draw(rival).await
    }

    async fn single(&mut self, random: &mut Random) {
        let mut drawn = self.draw(random, None).await;
        let can_try = !matches!(drawn.way, Way::Deadline | Way::Confirm) && drawn.request.method != Method::GET;
        let mut tried = None;
        if can_try && random.chance(30) {
            let answer = self.cluster.send(0, &drawn.request.clone().with("dryRun=All")).await;
            tried = Some((answer, self.has_changed()));
        }
        let answer = self.cluster.send(0, &drawn.request).await;
        self.judge(&drawn, &answer, None).await;
        if let Some((tried, has_changed)) = tried {
            self.note(invariants::dry_run_predicts(&tried, has_changed, &answer).err());
        }
        // The refusal suggests it.
        let can_force = matches!(drawn.request.intent, Intent::Change(_)) && drawn.way != Way::KubectlApply;
        if answer.status == 409 && can_force && !drawn.request.ignores_problems() && random.chance(50) {
            drawn.request = drawn.request.with("ignoreProblems=true");
            let answer = self.cluster.send(0, &drawn.request).await;
            self.judge(&drawn, &answer, None).await;
        }
    }

    async fn race(&mut self, random: &mut Random) {
        let cluster = self.cluster;
        let first = self.draw(random, None).await;
        let before = Rc::clone(&self.now);
        let reads = random.pick(&[0, 1, 2, usize::MAX]);
        let (reached, is_held) = oneshot::channel();
        // An export that is out of date is an ordinary file.
        if first.way != Way::ApplyExport {
            *cluster.memory.hold.lock().expect("lock") = Some(Hold { reads, reached });
        }
        let mut sending = pin!(cluster.send(0, &first.request));
        let resume = tokio::select! {
            answer = &mut sending => {
                *cluster.memory.hold.lock().expect("lock") = None;
                self.judge(&first, &answer, None).await;
                return;
            }
            Ok(resume) = is_held => resume,
        };
        let second = self.draw(random, Some(&first.service)).await;
        let answer = cluster.send(1, &second.request).await;
        let named = self.judge(&second, &answer, None).await;
        resume.send(()).expect("the first request waits");
        let answer = sending.await;
        let is_overtaken = !Rc::ptr_eq(&before, &self.now);
        let rival = Rival { before, named };
        self.judge(&first, &answer, is_overtaken.then_some(&rival)).await;
    }

    async fn rebuild(&mut self) {
        self.report.history.push("an empty cluster gets an export".to_owned());
        self.report.counts.rebuilds += 1;
        self.kind = "Rebuild".to_owned();
        let verdict = invariants::rebuild(self.cluster, &self.now, &self.promises, self.options.checks_addresses).await;
        self.note(verdict.err());
    }

    fn has_changed(&self) -> bool {
        self.cluster.memory.state().revision() != self.now.state.revision()
    }

    /// Returns the services that the request names.
    async fn judge(&mut self, drawn: &Drawn, answer: &Answer, rival: Option<&Rival>) -> BTreeSet<ServiceName> {
        let before = Rc::clone(&self.now);
        if self.has_changed() {
            self.now = Rc::new(Snapshot::take(self.cluster, Some(&before)).await);
        }
        self.is_over |= loses_single_writer(&before, &self.now);
        // A manifest of a part whose service has just been deleted creates a plain object, of which the model knows nothing.
        if let Intent::WritePart(key) = &drawn.request.intent {
            self.is_over |= before.state.get(key).is_none() && self.now.state.get(key).is_some();
        }
        let promises = self.promises.clone();
        let after = Rc::clone(&self.now);
        let mut step = Step {
            request: &drawn.request,
            answer,
            before: &before,
            after: &after,
            promises: &promises,
            rival,
            checks_addresses: self.options.checks_addresses,
        };
        let mut violations = invariants::judge(&step);
        // A request that has changed nothing may have taken effect before its rival.
        if let Some(rival) = rival
            && !step.has_changed()
            && !violations.is_empty()
        {
            step.before = &rival.before;
            step.after = &rival.before;
            if invariants::judge(&step).is_empty() {
                violations.clear();
            }
        }
        self.promises.record(&step);
        self.log(drawn, &step);
        if !self.is_over {
            self.note(violations);
        }
        step.named()
    }

    fn log(&mut self, drawn: &Drawn, step: &Step<'_>) {
        let counts = &mut self.report.counts;
        *counts.sent.entry(drawn.way).or_default() += 1;
        *counts.accepted.entry(drawn.way).or_default() += usize::from(step.answer.is_success());
        counts.overtaken += usize::from(step.rival.is_some());
        let mut line = format!("{:?} {} -> {}", drawn.way, drawn.request, step.answer);
        if step.after.revision() > step.before.revision() {
            line += &format!("revision {}", step.after.revision());
        }
        self.kind = format!("{:?}", drawn.way);
        if step.rival.is_some() {
            self.kind += " in a race";
            line.insert_str(0, "(began before the previous line) ");
        }
        self.report.history.push(line);
    }

    fn note(&mut self, violations: impl IntoIterator<Item = Violation>) {
        for Violation { rule, detail } in violations {
            self.report.failures.entry(rule).or_insert(Failure {
                step: self.step,
                lines: self.report.history.len(),
                kind: self.kind.clone(),
                detail,
            });
        }
    }
}

/// The servers of a single writer are down until a probe passes, and stay so when it stops being one. No node probes in this test.
fn loses_single_writer(before: &Snapshot, after: &Snapshot) -> bool {
    let is_single_writer = |snapshot: &Snapshot, service: &ServiceName| {
        snapshot.spec(service).is_some_and(|spec| spec["singleWriter"] == true)
    };
    let mut services = before.services.keys();
    services.any(|service| is_single_writer(before, service) && !is_single_writer(after, service))
}
