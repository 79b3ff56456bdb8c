//! Three consensus nodes on a simulated network. A seed selects one-way and two-way partitions, delays and crashes,
//! while every node writes and reads.
//!
//! `guideway-turmoil SEED SECONDS [stale-reads]`. The last line is one JSON object, and the exit code is 0 only if no
//! acknowledged write was missed and all nodes end in the same state. `stale-reads` is a negative control: nodes read
//! their local state, and the run must fail.
//!
//! The store is a real one, whose threads and syncs take real time, so simulated time goes no faster than real time.
//! That is why a seed draws the same faults each time, and not the same run.

mod cluster;
mod faults;
mod ledger;

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tracing_subscriber::EnvFilter;

use crate::cluster::{Cluster, Reads};
use crate::faults::Faults;

/// The simulation's time step.
const TICK: Duration = Duration::from_millis(1);

/// How long the nodes may take to agree when everything is healed.
const PATIENCE: Duration = Duration::from_mins(2);

fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::from_default_env())
        .with_writer(std::io::stderr)
        .init();
    let mut arguments = std::env::args().skip(1);
    let mut number = |name: &str| -> anyhow::Result<u64> {
        let text = arguments
            .next()
            .with_context(|| format!("usage: guideway-turmoil SEED SECONDS; no {name}"))?;
        text.parse().with_context(|| format!("{name}: {text:?} is no number"))
    };
    let (seed, length) = (number("SEED")?, Duration::from_secs(number("SECONDS")?));
    let reads = match arguments.next().as_deref() {
        None => Reads::Linearizable,
        Some("stale-reads") => Reads::Stale,
        Some(other) => bail!("{other:?} is no control; there is stale-reads"),
    };

    let mut sim = turmoil::Builder::new()
        .rng_seed(seed)
        .tick_duration(TICK)
        .max_message_latency(Duration::from_millis(5))
        // Held messages queue in this buffer.
        .tcp_capacity(1 << 16)
        .build();
    let cluster = Cluster::found(&mut sim, reads)?;
    let mut pace = Pace::begin();
    while !cluster.is_whole() {
        pace.step(&mut sim)?;
        ensure!(
            sim.elapsed() < PATIENCE,
            "the cluster does not come to be: {}",
            cluster.describe()
        );
    }

    let mut faults = Faults::new(SmallRng::seed_from_u64(seed));
    let over = sim.elapsed() + length;
    while sim.elapsed() < over {
        faults.go_on(&mut sim);
        pace.step(&mut sim)?;
    }
    faults.heal(&mut sim);
    cluster.ledger.close();
    let healed = sim.elapsed();
    while !cluster.is_settled() {
        pace.step(&mut sim)?;
        ensure!(
            sim.elapsed() < healed + PATIENCE,
            "the nodes do not agree: {}",
            cluster.describe()
        );
    }
    let verdict = cluster.judge();
    println!("{}", cluster.ledger.summary(seed, &faults.counts, verdict.is_ok()));
    verdict
}

/// Keeps simulated time from going faster than the disks.
struct Pace(Instant, Duration);

impl Pace {
    fn begin() -> Pace {
        Pace(Instant::now(), Duration::ZERO)
    }

    fn step(&mut self, sim: &mut turmoil::Sim<'_>) -> anyhow::Result<()> {
        sim.step().map_err(|error| anyhow::anyhow!("a node ended: {error}"))?;
        self.1 += TICK;
        if let Some(ahead) = self.1.checked_sub(self.0.elapsed()) {
            #[expect(clippy::disallowed_methods, reason = "keeps simulated time behind real time")]
            std::thread::park_timeout(ahead);
        }
        Ok(())
    }
}
