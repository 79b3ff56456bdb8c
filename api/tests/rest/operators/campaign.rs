//! Runs seeds, and shrinks and reports their failures.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::time::{Duration, Instant};

use futures_util::FutureExt;

use super::generator::all_ways;
use super::invariants::Rule;
use super::request::Way;
use super::run::{Counts, Failure, Options, Report, STEPS, play};

/// The seeds of `make test`, from 0 on.
const FIXED_SEEDS: u64 = 12;

/// Each way in must succeed this often, so that the test cannot pass by refusing everything.
const LEAST_ACCEPTED_PERCENT: usize = 25;

/// The share of fewer requests than this says nothing.
const LEAST_SAMPLE: usize = 10;

/// Where a rule has failed. The order puts the shortest runs first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Finding {
    step: u64,
    seed: u64,
    kind: String,
}

pub(super) struct Campaign {
    first_seed: u64,
    seeds: u64,
    duration: Option<Duration>,
    options: Options,
}

impl Campaign {
    pub(super) fn from_environment() -> Campaign {
        let first_seed = variable("GUIDEWAY_MODEL_SEED");
        let duration = variable("GUIDEWAY_MODEL_SECONDS").map(Duration::from_secs);
        let default_seeds = match (duration, first_seed) {
            (Some(_), _) => u64::MAX,
            (None, Some(_)) => 1,
            (None, None) => FIXED_SEEDS,
        };
        Campaign {
            first_seed: first_seed.unwrap_or(0),
            seeds: variable("GUIDEWAY_MODEL_SEEDS").unwrap_or(default_seeds),
            duration,
            options: Options {
                checks_addresses: variable("GUIDEWAY_MODEL_ADDRESSES") == Some(1),
                surveys: variable("GUIDEWAY_MODEL_SURVEY") == Some(1),
            },
        }
    }

    #[expect(clippy::print_stdout, reason = "the report is the output of the test")]
    pub(super) async fn run(self) {
        let start = Instant::now();
        let all_steps = Vec::from_iter(0..STEPS);
        let mut counts = Counts::default();
        let mut failures = BTreeMap::<Rule, Vec<Finding>>::new();
        let mut played = 0;
        while played < self.seeds && self.duration.is_none_or(|duration| start.elapsed() < duration) {
            let seed = self.first_seed + played;
            let report = self.play(seed, &all_steps).await;
            played += 1;
            add(&mut counts, &report.counts);
            for (rule, Failure { step, kind, .. }) in report.failures {
                failures.entry(rule).or_default().push(Finding { step, seed, kind });
            }
            if self.seeds == 1 {
                println!("{}\n", report.history.join("\n"));
            }
            if !failures.is_empty() && !self.options.surveys {
                break;
            }
        }
        println!("{played} seeds from {} on, in {:.1?}", self.first_seed, start.elapsed());
        println!("{}", summary(&counts));
        for (rule, found) in &mut failures {
            found.sort_unstable();
            println!("{}", self.describe(*rule, found).await);
        }
        assert!(failures.is_empty(), "the output has the history of each failure");
        if played >= FIXED_SEEDS {
            assert_is_varied(&counts);
        }
    }

    async fn play(&self, seed: u64, steps: &[u64]) -> Report {
        let run = AssertUnwindSafe(Box::pin(play(seed, steps, self.options)));
        let result = run.catch_unwind().await;
        result.unwrap_or_else(|_| panic!("replay the panic above with {}", self.replay(seed)))
    }

    fn replay(&self, seed: u64) -> String {
        let mut variables = format!("GUIDEWAY_MODEL_SEED={seed}");
        if self.options.checks_addresses {
            variables += " GUIDEWAY_MODEL_ADDRESSES=1";
        }
        if self.options.surveys {
            variables += " GUIDEWAY_MODEL_SURVEY=1";
        }
        variables
    }

    /// The earliest of a rule's failures, without the steps that it does not need.
    async fn describe(&self, rule: Rule, found: &[Finding]) -> String {
        let seed = found[0].seed;
        let mut steps = Vec::from_iter(0..=found[0].step);
        let mut report = self.play(seed, &steps).await;
        loop {
            let count = steps.len();
            for candidate in steps.clone().into_iter().rev() {
                let fewer = Vec::from_iter(steps.iter().copied().filter(|step| *step != candidate));
                let shorter = self.play(seed, &fewer).await;
                if shorter.failures.contains_key(&rule) {
                    steps = fewer;
                    report = shorter;
                }
            }
            if steps.len() == count {
                break;
            }
        }
        let Rule(invariant, text) = rule;
        let failure = report.failures.get(&rule).expect("a seed repeats its run");
        let mut seeds = BTreeMap::<&str, Vec<u64>>::new();
        for finding in found {
            seeds.entry(&finding.kind).or_default().push(finding.seed);
        }
        let kinds = seeds
            .iter()
            .map(|(kind, seeds)| format!("{kind} {} times, as in seed {}", seeds.len(), seeds[0]));
        format!(
            "\nInvariant {invariant}: {text}\n{}\nreplay with {}\n    {}\n  {}",
            Vec::from_iter(kinds).join("; "),
            self.replay(seed),
            report.history[..failure.lines].join("\n    "),
            failure.detail,
        )
    }
}

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number")))
}

fn add(total: &mut Counts, counts: &Counts) {
    for (way, sent) in &counts.sent {
        *total.sent.entry(*way).or_default() += sent;
        *total.accepted.entry(*way).or_default() += counts.accepted[way];
    }
    total.overtaken += counts.overtaken;
    total.rebuilds += counts.rebuilds;
}

fn summary(counts: &Counts) -> String {
    let ways = counts
        .sent
        .iter()
        .map(|(way, sent)| format!("{way:?} {}/{sent}", counts.accepted[way]));
    let ways = Vec::from_iter(ways).join(", ");
    format!(
        "accepted: {ways}; {} overtaken, {} rebuilds",
        counts.overtaken, counts.rebuilds
    )
}

fn assert_is_varied(counts: &Counts) {
    assert!(counts.overtaken > 0 && counts.rebuilds > 0, "no race or no rebuild");
    for way in all_ways() {
        let sent = *counts
            .sent
            .get(&way)
            .unwrap_or_else(|| panic!("no request is a {way:?}"));
        let is_often_accepted = counts.accepted[&way] * 100 >= sent * LEAST_ACCEPTED_PERCENT;
        assert!(
            is_often_accepted || sent < LEAST_SAMPLE || way == Way::WritePart,
            "{way:?} is nearly always refused"
        );
    }
}
