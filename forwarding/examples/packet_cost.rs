//! Prints the BPF program's time per packet and a node's memory per flow, as a Markdown table. Needs root.
//!
//! Each packet is a 64-byte segment of a random established connection, timed by `BPF_PROG_TEST_RUN`. That leaves out the driver and the
//! neighbour lookup after the redirect, and includes two readings of the clock.

#[path = "../tests"]
#[expect(dead_code, reason = "the tests use the rest")]
mod tests {
    pub(crate) mod bed;
}

use std::io::{self, Write};
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use guideway_plan::node::Protocol;
use guideway_plan::plan::ClientSettings;
use guideway_plan::resource::ForwardingMode;

use self::tests::bed::frames::{IN, ends, syn, tcp};
use self::tests::bed::{Node, client, mode, plan, pool, socket, until, vip};

const SLOTS: u32 = 1 << 20;
const PACKETS: u32 = 200_000;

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

fn main() -> io::Result<()> {
    if let Some(name) = env::args().nth(1) {
        let forwarding = if name == "NAT" {
            ForwardingMode::Nat
        } else {
            ForwardingMode::DirectReturn
        };
        return measure(&name, forwarding);
    }
    writeln!(
        io::stdout(),
        "| mode | flows | ns per packet | bytes per slot |\n|---|---:|---:|---:|"
    )?;
    // One process for each mode, so that neither reuses the other's heap.
    for name in ["NAT", "DirectReturn"] {
        if !Command::new(env::current_exe()?).arg(name).status()?.success() {
            return Err(io::Error::other(format!("the measurement of {name} failed")));
        }
    }
    Ok(())
}

fn measure(name: &str, forwarding: ForwardingMode) -> io::Result<()> {
    let (before, node, vip) = (memory()?, Node::start(1, SLOTS), vip(true));
    node.apply(&plan(
        socket(true, Protocol::Tcp),
        pool(true, &[1; 64], mode(forwarding)),
        ClientSettings::default(),
    ));
    let segment =
        |number, sequence, payload: &[u8]| tcp((client(true, number), vip, IN), "", (sequence, Some(501)), payload);
    let mut opened = 0;
    for flows in [1000, 1_000_000] {
        for number in opened..flows {
            let path = ends(&node.forward(&syn(client(true, number), vip)));
            if let Some((source, endpoint)) = path.filter(|_| forwarding == ForwardingMode::Nat) {
                node.forward(&tcp((endpoint, source, IN), "S", (500, Some(101)), &[]));
            }
            node.forward(&segment(number, 101, &[0]));
        }
        opened = flows;
        until("the sweep", || {
            (node.forwarder.session_count() == u64::from(flows)).then_some(())
        });
        let time: Duration = (0..PACKETS)
            .map(|turn| {
                node.run(&segment(turn.wrapping_mul(0x9e37_79b1) % flows, 101, &[0; 64]))
                    .duration
            })
            .sum();
        let bytes = memory()?.saturating_sub(before) / u64::from(SLOTS);
        writeln!(
            io::stdout(),
            "| {name} | {flows} | {} | {bytes} |",
            (time / PACKETS).as_nanos()
        )?;
    }
    Ok(())
}
