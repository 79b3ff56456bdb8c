//! Prints what idle NAT connections cost a node, its peers and an in-place upgrade, as a Markdown table. Needs root.
//!
//! The arguments are the numbers of flows. Each runs in a process of its own, with a table that is a third larger. The connections are made
//! with `BPF_PROG_TEST_RUN`, and the replication stream is passed by function calls, so a join lacks TLS and the network.

#[path = "../tests"]
#[expect(dead_code, reason = "the tests use the rest")]
mod tests {
    pub(crate) mod bed;
}
#[path = "shared/connections.rs"]
mod connections;

use std::error::Error;
use std::io::{self, Write};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs};

use aya::programs::SchedClassifier;
use guideway_plan::Plan;
use rustix::time::ClockId;

use self::connections::{cpu_seconds, establish, nat_plan, run, segment, start};
use self::tests::bed::frames::syn;
use self::tests::bed::{Node, client, until, vip};

/// Two periods of the sweep's census.
const IDLE: Duration = Duration::from_secs(10);

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The BPF maps of this process, and its own anonymous memory.
fn memory() -> io::Result<u64> {
    let field = |text: &str, name: &str| {
        text.lines()
            .find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse::<u64>().ok())
    };
    let mut maps = std::collections::BTreeMap::new();
    for entry in fs::read_dir("/proc/self/fdinfo")? {
        let text = fs::read_to_string(entry?.path()).unwrap_or_default();
        maps.extend(field(&text, "map_id:").zip(field(&text, "memlock:")));
    }
    Ok(maps.values().sum::<u64>() + 1024 * field(&fs::read_to_string("/proc/self/status")?, "RssAnon:").unwrap_or(0))
}

fn seconds(work: impl FnOnce()) -> f64 {
    let began = Instant::now();
    work();
    began.elapsed().as_secs_f64()
}

fn connect(program: &SchedClassifier, number: u32) {
    // Until a sweep has raised the listener's share, a SYN may be refused.
    let syn = syn(client(true, number), vip(true));
    establish(program, number, until("room", || run(program, &syn)));
}

/// The seconds of the copy while the old process serves, and those for which the activation blocks.
fn upgrade(old: &Node, plan: &Plan, flows: u32) -> Result<(f64, f64)> {
    let (new, (state, table)) = (Node::start(1, flows + flows / 3), old.forwarder.export()?);
    new.forwarder.take_over(&state, table)?;
    let copy = seconds(|| new.apply(plan));
    old.forwarder.stand_by();
    let activation = seconds(|| new.forwarder.activate());
    until("every flow has a session", || {
        new.forward(&segment(flows - 1));
        (new.forwarder.session_count() == u64::from(flows)).then_some(())
    });
    Ok((copy, activation))
}

fn measure(flows: u32) -> Result<()> {
    let plan = nat_plan();
    let (before, node) = (memory()?, start(1, flows));
    node.apply(&plan);
    let program = node.program();
    (0..flows).for_each(|number| connect(&program, number));
    until("the sweep", || {
        (node.forwarder.session_count() == u64::from(flows)).then_some(())
    });
    #[expect(clippy::disallowed_methods, reason = "lets the sweep settle before a measurement")]
    std::thread::park_timeout(IDLE / 2);
    let began = cpu_seconds(ClockId::ProcessCPUTime);
    #[expect(clippy::disallowed_methods, reason = "the length of a measurement")]
    let sweep = 100.0 / seconds(|| std::thread::park_timeout(IDLE)) * (cpu_seconds(ClockId::ProcessCPUTime) - began);
    let megabytes = memory()?.saturating_sub(before) / 1_000_000;
    let peer = start(2, flows);
    peer.apply(&plan);
    let join = seconds(|| peer.pull_from(&node));
    peer.forward(&segment(flows - 1));
    drop(peer);
    let (copy, activation) = upgrade(&node, &plan, flows)?;
    let row = format!("| {flows} | {megabytes} | {sweep:.1} | {join:.2} | {copy:.2} | {activation:.2} |");
    Ok(writeln!(io::stdout(), "{row}")?)
}

fn main() -> Result<()> {
    if let Ok(flows) = env::var("GUIDEWAY_FLOWS") {
        return measure(flows.parse()?);
    }
    let head = "| flows | MB | sweep, % of a core | join, s | upgrade: copy, s | activation, s |";
    writeln!(io::stdout(), "{head}\n|---:|---:|---:|---:|---:|---:|")?;
    for flows in env::args().skip(1) {
        let status = Command::new(env::current_exe()?)
            .env("GUIDEWAY_FLOWS", &flows)
            .status()?;
        if !status.success() {
            return Err(format!("the measurement of {flows} flows failed").into());
        }
    }
    Ok(())
}
