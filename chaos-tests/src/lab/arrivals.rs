//! Records with tcpdump when clients' data arrives in the endpoints' boxes. All boxes share one clock.

use std::path::PathBuf;

use super::Lab;
use super::site::ENDPOINTS;
use crate::process::Process;
use crate::wait;

/// A capture in each of [`ENDPOINTS`].
#[derive(Debug)]
pub struct Arrivals(Vec<(u8, PathBuf, Process)>);

/// Consecutive packets that arrived in one box.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// The box.
    pub endpoint: u8,
    /// How many.
    pub packets: usize,
}

impl Arrivals {
    /// Captures the IPv4 segments with a payload that the data network delivers to these ports.
    pub fn start(lab: &Lab, ports: &[u16]) -> Arrivals {
        let ports = Vec::from_iter(ports.iter().map(|port| format!("dst port {port}"))).join(" or ");
        let filter = format!("tcp and ({ports}) and ip[2:2] - ((ip[0] & 15) << 2) - ((tcp[12] & 240) >> 2) > 0");
        let captures = ENDPOINTS.map(|number| {
            let file = lab.boxes().folder(number).join("arrivals");
            let flags = "-i eth0 -Q in -p -n -q -tt -l --immediate-mode -s 128";
            // The switch floods frames for a node without power to every box.
            let own = "ether dst $(cat /sys/class/net/eth0/address)";
            let line = format!("tcpdump {flags} {own} and '{filter}' >{}", file.display());
            (number, file, lab.boxes().start(number, &line))
        });
        for (_, _, process) in &captures {
            wait::until("tcpdump listens", || {
                let output = process.tail();
                output.contains("listening on").then_some(()).ok_or(output)
            });
        }
        Arrivals(captures.into())
    }

    /// The runs of packets to a port so far. Two writers at once show as runs that alternate.
    pub fn runs(&self, port: u16) -> Vec<Run> {
        let (mut packets, destination) = (Vec::new(), format!(".{port}: tcp"));
        for (number, file, _) in &self.0 {
            let text = std::fs::read_to_string(file).expect("the capture can be read");
            let lines = text.lines().filter(|line| line.contains(&destination));
            // Timestamps have a fixed length, so they sort as text.
            packets.extend(lines.filter_map(|line| Some((line.split_once(' ')?.0.to_owned(), *number))));
        }
        packets.sort();
        let runs = packets.chunk_by(|first, second| first.1 == second.1).map(|run| Run {
            endpoint: run[0].1,
            packets: run.len(),
        });
        runs.collect()
    }

    /// Waits until a box has received so many more packets on a port, and no other box any between them.
    pub fn wait_for(&self, port: u16, endpoint: u8, packets: usize) {
        let count = |runs: &[Run]| {
            runs.last()
                .filter(|run| run.endpoint == endpoint)
                .map_or(0, |run| run.packets)
        };
        let wanted = count(&self.runs(port)) + packets;
        wait::until(&format!("box {endpoint} gets data on port {port}"), || {
            let runs = self.runs(port);
            (count(&runs) >= wanted)
                .then_some(())
                .ok_or_else(|| format!("{runs:?}"))
        });
    }
}
