//! Promise: following docs/start/install.md gives a three-node cluster that carries PostgreSQL on one address, and survives a
//! power cut of the address's owner. It serves no client that the nodes' firewalls refuse.
//!
//! The boxes share this machine's file system and have no systemd, so the test runs the unit's command itself and
//! leaves the installation of the package to `package.rs`.
//!
//! Needs root, which makes network namespaces, and PostgreSQL, and the tools: ip, nc, nft.

mod on_call;

use std::net::SocketAddr;
use std::path::Path;

use guideway_chaos_tests::boxes::Boxes;
use guideway_chaos_tests::postgres::Postgres;
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::{page, unit, visits, wait};
use rustix::process::Signal;

const RUN: &str = "guideway run --config /etc/guideway/guideway.toml";
const STATUS: &str = "guideway status --config /etc/guideway/guideway.toml";
const INVITE: &str = "guideway invite --config /etc/guideway/guideway.toml";
const START: &str = "systemctl enable --now guideway\n";
/// Nothing else listens in a box.
const PORT: u16 = 5432;
const FIREWALL: &str = "nft 'add table inet filter; add chain inet filter input { type filter hook input priority 0; }
    add rule inet filter input tcp dport 5432 ip saddr != 192.0.2.4 drop'";
/// Ends when it is served.
const DENIED_CLIENT: &str = "sh -c 'until timeout 0.1 nc -z 192.0.2.100 5432; do sleep 0.05; done'";

#[test]
fn the_cluster_takes_at_most_ten_commands() {
    let blocks = page::blocks(Path::new("docs/start/install.md"));
    let steps = blocks.iter().filter(|block| block.language.starts_with("bash "));
    let commands: usize = steps
        .take_while(|block| !block.language.ends_with(" check"))
        .map(|block| block.text.lines().count() * if block.language == "bash each" { 3 } else { 1 })
        .sum();
    assert!((1..=10).contains(&commands), "{commands} commands");
}

/// Runs commands of the page with the box's own data directory in place of the default one.
fn run_on(boxes: &Boxes, number: u8, lines: &str, token: &str) -> Result<String, String> {
    let lines = lines.replace(" --address ", " --data-dir /var/lib/guideway --address ");
    let lines = format!("export KUBECONFIG=/var/lib/guideway/admin.kubeconfig\n{lines}");
    boxes.run(number, &lines, &[("TOKEN", token)])
}

/// Follows the page. Returns the nodes' processes, and the box that owns the floating address.
fn follow_install_guide(boxes: &Boxes) -> (Vec<Process>, u8) {
    assert_eq!(unit::setting("ExecStart"), [format!("/usr/local/bin/{RUN}")]);
    let (mut running, mut owner, mut token) = (Vec::new(), 0, String::new());
    for block in page::blocks(Path::new("docs/start/install.md")) {
        let place = format!("docs/start/install.md:{}", block.line);
        let mut words = block.language.split(' ');
        if words.next() != Some("bash") || block.language == "bash each" {
            continue;
        }
        let number = words.next().and_then(|name| name.strip_prefix("box-")?.parse().ok());
        let number = number.unwrap_or_else(|| panic!("{place}: on which box?"));
        let lines = block.text.strip_suffix(START).unwrap_or(&block.text);
        assert!(!lines.contains("systemctl"), "{place}: that would act on this machine");
        let run = || run_on(boxes, number, lines, &token);
        match words.next() {
            None => {
                run().unwrap_or_else(|failure| panic!("{place}: {failure}"));
            }
            Some("token") => {
                let printed = wait::until(&format!("{place}: the node answers"), run);
                token = printed.trim_end().lines().last().expect("a token").to_owned();
            }
            Some("check") => {
                wait::until(&format!("{place}: three voters"), || three_voters(&run()?));
            }
            Some("owner") => owner = wait::until(&format!("{place}: an owner"), || owner_in(&run()?)),
            Some(other) => panic!("{place}: what is {other:?}?"),
        }
        if block.text.ends_with(START) {
            running.push(boxes.start(number, RUN));
            wait::until(&format!("{place}: the node answers"), || boxes.run(number, STATUS, &[]));
        }
    }
    let third = run_on(
        boxes,
        4,
        "guideway join --name box-4 --address 192.0.2.4 --token $TOKEN",
        &token,
    );
    let refusal = third.expect_err("the token admits two nodes");
    assert!(refusal.contains("has been used"), "{refusal}");
    assert!(
        !boxes.folder(4).join("guideway.toml").exists(),
        "a failed join writes no configuration"
    );
    (running, owner)
}

#[test]
fn install_guide_builds_a_working_cluster() {
    // The fourth is the machine of the database, and of its clients. The nodes' firewalls admit it, and not the fifth.
    let boxes = Boxes::make(5);
    let postgres = Postgres::start_inside(boxes.inside(4), Boxes::address(4), PORT);
    for number in 1..=3 {
        boxes.run(number, FIREWALL, &[]).expect("a firewall");
    }
    let mut denied_client = boxes.start(5, DENIED_CLIENT);
    let (mut running, owner) = follow_install_guide(&boxes);
    assert_eq!(running.len(), 3);
    let survival = || run_on(&boxes, 1, "guideway expose postgres 2>&1", "");
    let shows = |text: &str| {
        wait::until(text, || {
            survival().and_then(|table| table.contains(text).then_some(()).ok_or(table))
        })
    };
    let floating = SocketAddr::new(Boxes::address(100).into(), PORT);
    wait::until("the admitted client is served", || postgres.psql(floating, "select 1"));
    shows("yes (NAT)");

    let kubeconfig = boxes.run(1, "cat /var/lib/guideway/admin.kubeconfig", &[]);
    let kubeconfig = kubeconfig.expect("the guide creates a kubeconfig");
    for number in [1, 2, 3] {
        let server = format!("https://{}:7443", Boxes::address(number));
        assert!(
            kubeconfig.contains(&server),
            "a context leads to {server}:\n{kubeconfig}"
        );
    }

    let carries = || {
        wait::until("the address carries the database", || {
            postgres.psql(floating, "select 1")
        })
    };
    carries();
    visits::transactions_through_each(&postgres, &[floating]);

    postgres
        .psql(floating, "create table orders (step text)")
        .expect("a table");
    let mut transaction = postgres.psql_session(floating);
    transaction.send("begin; insert into orders values ('before');");
    wait::until("an open transaction", || {
        let open = postgres.psql(
            floating,
            "select client_addr from pg_stat_activity where state = 'idle in transaction'",
        )?;
        open.contains("192.0.2.100").then_some(()).ok_or(open)
    });

    boxes.on_switch(&format!("ip link set port{owner} down"));
    running.remove(usize::from(owner) - 1).end(Signal::KILL);
    carries();
    transaction.send("insert into orders values ('after'); commit;");
    transaction.finish().expect("the transaction survives");
    assert_eq!(
        postgres
            .psql(floating, "select count(*) from orders")
            .expect("a count")
            .trim(),
        "2"
    );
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
    assert!(denied_client.exited().is_none(), "another client was served");
}

/// The address's owner in a status table that has no failing condition.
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
