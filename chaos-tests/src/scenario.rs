//! A scenario runs many cases on one lab or cluster. Each case has a named verdict, and its failure hides no other.
//!
//! `GUIDEWAY_CASES` selects the cases whose names contain one of its comma-separated words.

use std::any::{Any, type_name};
use std::borrow::BorrowMut;
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::time::{Instant, SystemTime};

/// The lab or cluster that the cases of a scenario share.
pub trait Fixture {
    /// Its state before the first case.
    type Snapshot;

    /// Takes a snapshot.
    fn snapshot(&self) -> Self::Snapshot;

    /// Undoes what cases have done since, also if they failed.
    fn restore(&mut self, snapshot: &Self::Snapshot);

    /// Asserts what must hold after any cases that began at this time.
    fn check(&self, _since: SystemTime) {}

    /// Logs and metrics, printed after a failure.
    fn diagnostics(&self) -> String;
}

/// A case that can run at the same time as others.
pub struct Case<F> {
    name: String,
    run: Box<dyn Fn(&F) + Send + Sync>,
}

impl<F> Case<F> {
    /// A case with the name of its function.
    pub fn new<C: Fn(&F) + Send + Sync + 'static>(case: C) -> Case<F> {
        Case::named(name_of::<C>(), case)
    }

    /// A case with a name of its own, such as one for each of several parameters.
    pub fn named(name: String, run: impl Fn(&F) + Send + Sync + 'static) -> Case<F> {
        let run = Box::new(run);
        Case { name, run }
    }
}

impl<F> std::fmt::Debug for Case<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name)
    }
}

/// The fault that the cases of [`Scenario::around`] share.
pub struct Fault<'a, F>(&'a mut dyn FnMut(&mut F));

impl<F> Fault<'_, F> {
    /// Lets the later cases prepare, injects the fault, and returns when they have checked their outcome.
    pub fn inject(self, fixture: &mut F) {
        (self.0)(fixture);
    }
}

impl<F> std::fmt::Debug for Fault<'_, F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Fault")
    }
}

/// A function that opens sessions, injects its [`Fault`], and checks them.
pub trait FaultCase<F> {
    /// The name of its verdict.
    fn name(&self) -> String;

    /// Calls it.
    fn run(&self, fixture: &mut F, fault: Fault<'_, F>);
}

impl<F, C: Fn(&mut F, Fault<'_, F>)> FaultCase<F> for C {
    fn name(&self) -> String {
        name_of::<C>()
    }

    fn run(&self, fixture: &mut F, fault: Fault<'_, F>) {
        self(fixture, fault);
    }
}

/// A fixture, and the cases that have failed on it. Each step begins with a restored fixture.
#[derive(Debug)]
#[must_use = "`finish` fails the test"]
pub struct Scenario<F: Fixture> {
    fixture: F,
    snapshot: F::Snapshot,
    /// When the last step began.
    began: Option<SystemTime>,
    failed: Vec<String>,
}

impl<F: Fixture> Scenario<F> {
    /// A scenario without cases.
    pub fn on(fixture: F) -> Scenario<F> {
        Scenario {
            snapshot: fixture.snapshot(),
            fixture,
            began: None,
            failed: Vec::new(),
        }
    }

    /// Runs a case alone, on the fixture or on its lab.
    pub fn run<T, C: FnOnce(&mut T)>(mut self, case: C) -> Scenario<F>
    where
        F: BorrowMut<T>,
    {
        let name = name_of::<C>();
        if is_selected(&name) {
            self.restore();
            let failure = failure_of(&name, || case(self.fixture.borrow_mut()));
            self.end_step(&name, Vec::from_iter(failure));
        }
        self
    }

    /// [`Scenario::run`] for a case that injects no fault.
    pub fn alone<C: Fn(&F) + Send + Sync + 'static>(self, case: C) -> Scenario<F>
    where
        F: Sync,
    {
        self.together(1, [Case::new(case)])
    }

    /// Runs cases at the same time, at most `width` of them.
    pub fn together(mut self, width: usize, cases: impl IntoIterator<Item = Case<F>>) -> Scenario<F>
    where
        F: Sync,
    {
        let cases = Vec::from_iter(cases.into_iter().filter(|case| is_selected(&case.name)));
        if cases.is_empty() {
            return self;
        }
        self.restore();
        let first = cases[0].name.clone();
        let (fixture, queue) = (&self.fixture, Mutex::new(cases.into_iter()));
        let work = || {
            let cases = std::iter::from_fn(|| queue.lock().expect("no case holds the lock").next());
            Vec::from_iter(cases.filter_map(|case| failure_of(&case.name, || (case.run)(fixture))))
        };
        let failed = std::thread::scope(|scope| {
            let workers = Vec::from_iter((0..width).map(|_| scope.spawn(work)));
            let failed = workers
                .into_iter()
                .map(|worker| worker.join().expect("panics are caught"));
            failed.flatten().collect()
        });
        self.end_step(&first, failed);
        self
    }

    /// Injects one fault for all cases. They prepare in this order, and check in the reverse one.
    pub fn around(mut self, fault: fn(&mut F), cases: &[&dyn FaultCase<F>]) -> Scenario<F> {
        let cases = Vec::from_iter(cases.iter().copied().filter(|case| is_selected(&case.name())));
        if !cases.is_empty() {
            self.restore();
            let mut failed = Vec::new();
            nest(&mut self.fixture, fault, &cases, &mut failed);
            self.end_step(&cases[0].name(), failed);
        }
        self
    }

    /// Panics if a case has failed.
    #[track_caller]
    pub fn finish(self) {
        drop(self.fixture);
        assert!(self.failed.is_empty(), "failed cases: {}", self.failed.join("\n"));
    }

    fn restore(&mut self) {
        if self.began.is_some() {
            self.fixture.restore(&self.snapshot);
        }
        self.began = Some(SystemTime::now());
    }

    /// Takes the failed cases of a step. If there are none, the fixture's oracles judge the step.
    fn end_step(&mut self, step: &str, mut failed: Vec<String>) {
        let check = || self.began.into_iter().for_each(|since| self.fixture.check(since));
        if failed.is_empty()
            && let Err(panic) = catch_unwind(AssertUnwindSafe(check))
        {
            failed.push(format!("the oracles after {step}: {}", message(&*panic)));
        }
        if !failed.is_empty() {
            writeln!(std::io::stderr(), "{}", self.fixture.diagnostics()).ok();
        }
        self.failed.extend(failed);
    }
}

fn nest<F>(fixture: &mut F, fault: fn(&mut F), cases: &[&dyn FaultCase<F>], failed: &mut Vec<String>) {
    let Some((case, later)) = cases.split_first() else {
        return fault(fixture);
    };
    let mut is_injected = false;
    let failure = failure_of(&case.name(), || {
        let mut inject = |fixture: &mut F| {
            is_injected = true;
            nest(fixture, fault, later, failed);
        };
        case.run(fixture, Fault(&mut inject));
        assert!(is_injected, "the case has not injected its fault");
    });
    failed.extend(failure);
    if !is_injected {
        nest(fixture, fault, later, failed);
    }
}

/// Runs a case, and prints its verdict past the capture of the test harness. Returns its name and message if it fails.
fn failure_of(name: &str, case: impl FnOnce()) -> Option<String> {
    let start = Instant::now();
    let panic = catch_unwind(AssertUnwindSafe(case)).err();
    let (verdict, seconds) = (if panic.is_none() { "ok" } else { "FAILED" }, start.elapsed().as_secs());
    let line = format!("case {verdict} {seconds:3} s  {name}\n");
    std::io::stderr().write_all(line.as_bytes()).ok();
    panic.map(|panic| format!("{name}: {}", message(&*panic)))
}

/// The beginning of a panic's message.
fn message(panic: &(dyn Any + Send)) -> String {
    let text = (panic.downcast_ref::<String>().map(String::as_str)).or(panic.downcast_ref::<&str>().copied());
    text.unwrap_or_default().chars().take(500).collect()
}

fn is_selected(name: &str) -> bool {
    std::env::var("GUIDEWAY_CASES").map_or(true, |words| words.split(',').any(|word| name.contains(word)))
}

/// The path of a function in its test binary.
pub(crate) fn name_of<C>() -> String {
    let path = type_name::<C>();
    path.split_once("::").map_or(path, |(_, rest)| rest).to_owned()
}
