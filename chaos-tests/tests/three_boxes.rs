//! Promise: a stranger who follows docs/install.md has a cluster of three boxes that carries a real PostgreSQL at one address,
//! and goes on when the box with that address loses power.
//!
//! Needs root, which makes network namespaces, and PostgreSQL, and the tools: ip.

use std::net::SocketAddr;
use std::path::Path;

use guideway_chaos_tests::boxes::Boxes;
use guideway_chaos_tests::postgres::Postgres;
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::{page, visits, wait};
use rustix::process::Signal;

const RUN: &str = "guideway run --config /etc/guideway/guideway.toml";
const STATUS: &str = "guideway status --config /etc/guideway/guideway.toml";
const INVITE: &str = "guideway invite --config /etc/guideway/guideway.toml";
/// Nothing else listens in a box.
const PORT: u16 = 5432;

#[test]
fn the_page_makes_a_cluster_of_three_boxes() {
    // The fourth is the machine of the database, and of its clients.
    let boxes = Boxes::make(4);
    let postgres = Postgres::start_inside(boxes.inside(4), Boxes::address(4), PORT);
    let mut running: Vec<Process> = Vec::new();
    let mut owner = 0;
    let mut token = String::new();
    let mut ran = 0;
    for block in page::blocks(Path::new("docs/install.md")) {
        let place = format!("docs/install.md:{}", block.line);
        let mut words = block.language.split(' ');
        if words.next() != Some("bash") {
            continue;
        }
        let number = words.next().and_then(|name| name.strip_prefix("box-")?.parse().ok());
        let number = number.unwrap_or_else(|| panic!("{place}: on which box?"));
        ran += 1;
        let run = || boxes.run(number, &block.text, &[("TOKEN", &token)]);
        match words.next() {
            None => {
                run().unwrap_or_else(|failure| panic!("{place}: {failure}"));
            }
            Some("stays") => running.push(boxes.start(number, &block.text)),
            Some("token") => {
                let mut printed = wait::until(&format!("{place}: the node answers"), run);
                printed.truncate(printed.trim_end().len());
                token = printed.lines().last().expect("a token").to_owned();
            }
            Some("check") => {
                wait::until(&format!("{place}: three voters"), || three_voters(&run()?));
            }
            Some("owner") => owner = wait::until(&format!("{place}: an owner"), || owner_in(&run()?)),
            Some(other) => panic!("{place}: what is {other:?}?"),
        }
    }
    assert_eq!(ran, 13, "every block was run");
    assert_eq!(running.len(), 3);

    let kubeconfig = boxes.run(1, "cat /var/lib/guideway/admin.kubeconfig", &[]);
    let kubeconfig = kubeconfig.expect("the page has it made");
    for number in [1, 2, 3] {
        let server = format!("https://{}:7443", Boxes::address(number));
        assert!(
            kubeconfig.contains(&server),
            "a context leads to {server}:\n{kubeconfig}"
        );
    }

    let floating = SocketAddr::new(Boxes::address(100).into(), PORT);
    let carries = || {
        wait::until("the address carries the database", || {
            postgres.psql(floating, "select 1")
        })
    };
    carries();
    visits::transactions_through_each(&postgres, &[floating]);

    boxes.on_switch(&format!("ip link set port{owner} down"));
    running.remove(usize::from(owner) - 1).end(Signal::KILL);
    carries();
    wait::until("the other two agree on a write", || {
        boxes.run(owner % 3 + 1, INVITE, &[])
    });
    boxes.on_switch(&format!("ip link set port{owner} up"));
    running.push(boxes.start(owner, RUN));
    wait::until("three voters again", || live_voters(&boxes.run(owner, STATUS, &[])?));
    assert_ne!(
        wait::until("an owner", || owner_in(&boxes.run(owner, STATUS, &[])?)),
        owner
    );
}

/// The box that owns the address, by a table that shows no problem with it.
fn owner_in(table: &str) -> Result<u8, String> {
    let row = table
        .lines()
        .find(|line| line.starts_with("192.0.2.100 ") && !table.contains("=False"));
    let owner = row.and_then(|row| row.split(' ').find_map(|cell| cell.strip_prefix("box-")?.parse().ok()));
    owner.ok_or_else(|| table.to_owned())
}

fn live_voters(table: &str) -> Result<(), String> {
    three_voters(table)?;
    if table.contains(" NO ") {
        Err(table.to_owned())
    } else {
        Ok(())
    }
}

fn three_voters(table: &str) -> Result<(), String> {
    let votes = |line: &&str| line.contains("leader") || line.contains("follower");
    if table.lines().filter(votes).count() == 3 {
        Ok(())
    } else {
        Err(table.to_owned())
    }
}
