//! Prints how the rate of new NAT flows grows with cores, and which rate of short connections a node sustains, as Markdown tables. Needs root.
//!
//! The arguments are the rates to offer, in connections a second. The node sends its records, but no peer runs.

#[path = "../tests"]
#[expect(dead_code, reason = "the tests use the rest")]
mod tests {
    pub(crate) mod bed;
}
#[path = "shared/connections.rs"]
mod connections;

use std::error::Error;
use std::io::{self, Write};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use std::{env, hint, thread};

use aya::programs::SchedClassifier;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use rustix::time::ClockId;

use self::connections::{Ends, cpu_seconds, establish, nat_plan, run, segment, start};
use self::tests::bed::frames::{IN, syn, tcp};
use self::tests::bed::{client, until, vip};

/// Packets of one core in a row. So few that most bursts fall between two sweeps, which would take a core.
const BURST: u32 = 1000;
const ROUNDS: u32 = 101;

/// How long a closed NAT connection stays in the table.
const CLOSED_SECONDS: u32 = 5;
const LOAD: Duration = Duration::from_secs(30);

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Runs `work` at once on each of these CPUs, with its index among them.
fn on_cpus<T: Send>(cpus: &[usize], work: impl Fn(u32) -> T + Sync) -> Result<Vec<T>> {
    let pinned = |index, cpu| {
        let mut set = CpuSet::new();
        set.set(cpu);
        sched_setaffinity(None, &set).map(|()| work(index))
    };
    thread::scope(|scope| {
        let threads: Vec<_> = (0..)
            .zip(cpus)
            .map(|(index, cpu)| scope.spawn(move || pinned(index, *cpu)))
            .collect();
        let joined = threads
            .into_iter()
            .map(|thread| Ok(thread.join().map_err(|_| "a thread panicked")??));
        joined.collect()
    })
}

/// Sends a burst of the clients from `first` on from each CPU. Returns the packets a second, and the ends of each output.
fn burst(program: &SchedClassifier, cpus: &[usize], first: u32, frame: fn(u32) -> Vec<u8>) -> Result<(f64, Vec<Ends>)> {
    let count = u32::try_from(cpus.len())?;
    let ready = AtomicU32::new(0);
    let bursts = on_cpus(cpus, |index| {
        let frames: Vec<Vec<u8>> = (0..BURST).map(|offset| frame(first + index * BURST + offset)).collect();
        ready.fetch_add(1, Ordering::Relaxed);
        // A wake-up would take a good part of the burst. The deadline is for a thread that could not be pinned.
        let deadline = Instant::now() + Duration::from_secs(1);
        while ready.load(Ordering::Relaxed) < count && Instant::now() < deadline {
            hint::spin_loop();
        }
        let began = Instant::now();
        let outputs: Vec<Option<Ends>> = frames.iter().map(|frame| run(program, frame)).collect();
        (began, Instant::now(), outputs)
    })?;
    let began = bursts.iter().map(|(began, ..)| *began).min().ok_or("no CPU")?;
    let ended = bursts.iter().map(|(_, ended, _)| *ended).max().ok_or("no CPU")?;
    let outputs: Option<Vec<Ends>> = bursts.into_iter().flat_map(|(.., outputs)| outputs).collect();
    let rate = f64::from(count * BURST) / (ended - began).as_secs_f64();
    Ok((rate, outputs.ok_or("a packet was not forwarded")?))
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// One core and all cores take turns. Established flows share nothing, so they show how well the machine itself scales.
fn print_scaling(cpus: &[usize]) -> Result<()> {
    let node = start(1, 2 * ROUNDS * BURST * (1 + u32::try_from(cpus.len())?));
    node.apply(&nat_plan());
    let (program, mut next) = (node.program(), 0);
    let mut turn = |cpus: &[usize]| -> Result<[f64; 2]> {
        let first = next;
        let (new, outputs) = burst(&program, cpus, first, |number| syn(client(true, number), vip(true)))?;
        for ends in outputs {
            establish(&program, next, ends);
            next += 1;
        }
        let (established, _) = burst(&program, cpus, first, segment)?;
        until("the sweep", || {
            (node.forwarder.session_count() == u64::from(next)).then_some(())
        });
        Ok([new, established])
    };
    let rounds: Vec<[[f64; 2]; 2]> = (0..ROUNDS)
        .map(|_| Ok([turn(&cpus[..1])?, turn(cpus)?]))
        .collect::<Result<_>>()?;
    let mut output = io::stdout();
    writeln!(
        output,
        "| packets a second | 1 core | {} cores | ratio |\n|---|---:|---:|---:|",
        cpus.len()
    )?;
    for (kind, title) in ["new flows", "established flows"].into_iter().enumerate() {
        let [one, all] = [0, 1].map(|turn| median(rounds.iter().map(|round| round[turn][kind])));
        let ratio = median(rounds.iter().map(|[one, all]| all[kind] / one[kind]));
        writeln!(output, "| {title} | {one:.0} | {all:.0} | {ratio:.2} |")?;
    }
    Ok(())
}

/// A handshake, and a FIN from each side. Returns whether the SYN was forwarded.
fn connect_and_close(program: &SchedClassifier, number: u32) -> bool {
    let from = client(true, number);
    let Some((source, endpoint)) = run(program, &syn(from, vip(true))) else {
        return false;
    };
    establish(program, number, (source, endpoint));
    run(program, &tcp((from, vip(true), IN), "F", (109, Some(501)), &[]));
    run(program, &tcp((endpoint, source, IN), "F", (501, Some(110)), &[]));
    true
}

/// Offers a rate to a node whose table is sized for it. A process that falls behind frees too few slots, and SYNs are refused.
fn print_sustained(cpus: &[usize], rate: u32) -> Result<()> {
    let node = start(1, rate * CLOSED_SECONDS);
    node.apply(&nat_plan());
    let (program, next) = (node.program(), AtomicU32::new(0));
    let (began, cpu_before) = (Instant::now(), cpu_seconds(ClockId::ProcessCPUTime));
    let generators = on_cpus(cpus, |_| {
        let mut refused = 0_u32;
        while began.elapsed() < LOAD {
            if f64::from(next.load(Ordering::Relaxed)) > began.elapsed().as_secs_f64() * f64::from(rate) {
                #[expect(clippy::disallowed_methods, reason = "paces the load")]
                thread::park_timeout(Duration::from_millis(1));
            } else if !connect_and_close(&program, next.fetch_add(1, Ordering::Relaxed)) {
                refused += 1;
            }
        }
        (refused, cpu_seconds(ClockId::ThreadCPUTime))
    })?;
    let refused: u32 = generators.iter().map(|(refused, _)| refused).sum();
    let generating: f64 = generators.iter().map(|(_, cpu)| cpu).sum();
    let process = cpu_seconds(ClockId::ProcessCPUTime) - cpu_before - generating;
    let served = f64::from(next.into_inner() - refused) / LOAD.as_secs_f64();
    let [process, generating] = [process, generating].map(|cpu| 100.0 * cpu / LOAD.as_secs_f64());
    Ok(writeln!(
        io::stdout(),
        "| {rate} | {served:.0} | {refused} | {process:.0} | {generating:.0} |"
    )?)
}

fn main() -> Result<()> {
    let rates: Vec<u32> = env::args()
        .skip(1)
        .map(|rate| Ok(rate.parse()?))
        .collect::<Result<_>>()?;
    let allowed = sched_getaffinity(None)?;
    let cpus: Vec<usize> = (0..CpuSet::MAX_CPU)
        .filter(|cpu| allowed.is_set(*cpu))
        .take(8)
        .collect();
    print_scaling(&cpus)?;
    let head = "| offered a second | served | refused in all | process, % of a core | program and generator, % |";
    writeln!(io::stdout(), "\n{head}\n|---:|---:|---:|---:|---:|")?;
    rates.into_iter().try_for_each(|rate| print_sustained(&cpus, rate))
}
