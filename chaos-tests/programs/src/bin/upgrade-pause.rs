//! Measures how long an in-place upgrade pauses traffic; `bench/run.sh upgrade` runs it. Prints Markdown rows.
#![forbid(unsafe_code)]

use std::io::Write;
use std::time::Duration;

use guideway_chaos_tests::Addresses;
use guideway_chaos_tests::in_place::Node;
use guideway_chaos_tests::in_place::load::{Load, Size};

const UPGRADES: usize = 10;

fn main() {
    print("| driver | longest round trip during an upgrade, median ms | worst ms |\n|---|---|---|");
    for driver in ["io_uring", "epoll"] {
        let mut pauses = measure(driver);
        pauses.sort();
        let [median, worst] = [UPGRADES / 2, UPGRADES - 1].map(|place| pauses[place].as_millis());
        print(&format!("| {driver} | {median} | {worst} |"));
    }
}

fn measure(driver: &str) -> Vec<Duration> {
    let (addresses, folder) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let setting = format!("data.driver = \"{driver}\"");
    let mut node = Node::init(folder.path(), addresses.base(), &[&setting], &[]);
    let mut load = Load::start(&node, &addresses, Size::FULL);
    let mut pauses = Vec::new();
    for _ in 0..UPGRADES {
        load.take_longest_round_trip();
        let output = node.upgrade();
        pauses.push(load.take_longest_round_trip());
        // The node's own figure, for comparison.
        writeln!(std::io::stderr(), "{}", output.lines().nth(1).unwrap_or_default()).ok();
        load.check().unwrap_or_else(|lost| panic!("{lost}\n{}", node.log()));
    }
    load.finish().unwrap_or_else(|lost| panic!("{lost}\n{}", node.log()));
    pauses
}

fn print(line: &str) {
    writeln!(std::io::stdout(), "{line}").ok();
}
