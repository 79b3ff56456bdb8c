//! Promise: two nodes in containers and a distant witness keep a PostgreSQL transaction, and accept writes, through the power cut of
//! any one of them, and through a rolling upgrade.
//!
//! Needs root, and Podman, and PostgreSQL, and the tools: ip.

use std::net::SocketAddr;
use std::path::Path;

use guideway_chaos_tests::lab::witness::WITNESS;
use guideway_chaos_tests::lab::{Lab, Layout, NODES, Setup, name};
use guideway_chaos_tests::podman::{Podman, quadlet};
use guideway_chaos_tests::postgres::Postgres;
use guideway_chaos_tests::{program, repository, wait};

const DATABASE: u8 = 5;

struct Pair {
    podman: Podman,
    lab: Lab,
}

impl Pair {
    /// Runs `init` or `join` in a container that is removed afterwards.
    fn enrol(&self, node: u8, arguments: &[&str]) {
        let (name, address) = (name(node), self.lab.boxes().second_host(node).to_string());
        let arguments = [arguments, &["--name", &name, "--address", &address]].concat();
        let ran = self
            .lab
            .inside(node, || self.podman.run(&name, &["--rm".to_owned()], &arguments));
        ran.unwrap_or_else(|failure| panic!("{failure}"));
    }

    fn start(&self, node: u8, has_profile: bool) {
        let profile = repository::root().join("deploy/container/seccomp.json");
        let mut flags = vec![
            "--detach".to_owned(),
            "--replace".to_owned(),
            format!("--name={}", name(node)),
            format!("--health-cmd={}", quadlet("HealthCmd").concat()),
            // Its timer needs systemd.
            "--health-interval=disable".to_owned(),
        ];
        flags.extend(has_profile.then(|| format!("--security-opt=seccomp={}", profile.display())));
        flags.extend((node != WITNESS).then(|| format!("--cap-add={}", quadlet("AddCapability").join(","))));
        let ran = self.lab.inside(node, || self.podman.run(&name(node), &flags, &[]));
        ran.unwrap_or_else(|failure| panic!("{failure}"));
    }

    fn podman(&self, node: u8, line: &str) -> Result<String, String> {
        self.lab
            .inside(node, || program::run(self.podman.command().args(line.split(' '))))
    }

    /// Repeats a command in a node's container until its output is as wanted.
    fn until(&self, node: u8, arguments: &str, is_wanted: impl Fn(&str) -> bool) -> String {
        wait::until(&format!("`guideway {arguments}` on box {node}"), || {
            let output = self.podman(node, &format!("exec {} guideway {arguments}", name(node)));
            output.clone().ok().filter(|output| is_wanted(output)).ok_or_else(|| {
                let mut logs = self.podman.command();
                let logs = logs.args(["logs", "--tail=15", &name(node)]).output();
                format!(
                    "{output:?}\n{}",
                    String::from_utf8_lossy(&logs.expect("Podman runs").stderr)
                )
            })
        })
    }

    fn guideway(&self, node: u8, arguments: &str) -> String {
        self.until(node, arguments, |_| true)
    }

    fn wait_until_whole(&self) -> u8 {
        self.until(1, "status --check", |status| {
            status.contains(" leader ") && status.contains(" follower ") && status.contains(" witness ")
        });
        self.until(1, "get floatingaddresses -o json", |list| list.contains("successors"));
        self.lab.sole_owner(self.lab.v4(100), &[1, 2])
    }

    fn set_links(&self, node: u8, state: &str) {
        (self.lab.boxes()).on_switch(&format!(
            "ip link set port{node} {state}; ip link set second{node} {state}"
        ));
    }

    fn cut_power(&self, node: u8) {
        self.set_links(node, "down");
        self.podman(node, &format!("rm --force --time=0 {}", name(node)))
            .expect("it is killed");
        self.lab.must(
            node,
            "ip addr flush dynamic; for device in lo eth0 eth1; do tc qdisc del dev $device clsact || true; done",
        );
    }
}

fn start_pair() -> Pair {
    let layout = Layout {
        boxes: DATABASE,
        members: 0,
        ..Layout::default()
    };
    let mut lab = Lab::start_with(&Setup::Plain, &layout);
    lab.move_witness_away();
    let pair = Pair {
        podman: Podman::with_image(),
        lab,
    };
    pair.enrol(1, &["init"]);
    pair.start(1, true);
    let invitation = pair.guideway(1, "invite --nodes 2");
    let token = invitation.lines().last().expect("a token");
    pair.enrol(2, &["join", "--token", token]);
    pair.start(2, true);
    pair.until(1, "status", |status| status.contains("With two voters"));
    pair.enrol(WITNESS, &["join", "--witness", "--token", token]);
    // A witness also runs under Podman's own seccomp profile.
    pair.start(WITNESS, false);
    pair.until(1, "status", |status| {
        status.contains(" witness ") && !status.contains("With two voters")
    });
    pair
}

#[test]
fn a_transaction_survives_the_loss_of_any_member_and_a_rolling_upgrade() {
    let pair = start_pair();
    let lab = &pair.lab;
    let postgres = Postgres::start_inside(lab.boxes().inside(DATABASE), lab.v4(DATABASE), 5432);
    let (address, direct) = (SocketAddr::new(lab.v4(100), 543), postgres.address());
    postgres.psql(direct, "CREATE TABLE done (step int)").expect("a table");
    pair.guideway(1, &format!("pool create public {}", address.ip()));
    pair.guideway(1, &format!("expose postgres --port {} --to {direct}", address.port()));
    pair.until(1, "status -o json", |status| status.contains(r#""survives": true"#));
    let across = |step: u8, event: &dyn Fn()| {
        let mut session = postgres.psql_session(address);
        session.send(&format!("BEGIN; INSERT INTO done VALUES ({step});"));
        let open =
            "SELECT count(*) FROM pg_stat_activity WHERE state = 'idle in transaction' AND query LIKE '%INSERT%'";
        wait::until_equal("open transactions", &Ok("1".to_owned()), || postgres.psql(direct, open));
        event();
        session.send(&format!("COMMIT; SELECT count(*) FROM done WHERE step = {step};"));
        assert_eq!(session.finish().as_deref(), Ok("1"), "step {step}");
    };

    let owner = pair.wait_until_whole();
    for victim in [owner, 3 - owner, WITNESS] {
        let survivor = if victim == 1 { 2 } else { 1 };
        across(victim, &|| pair.cut_power(victim));
        pair.guideway(survivor, &format!("ban 198.51.100.{victim}"));
        pair.until(survivor, "status", |status| {
            (status.lines()).any(|line| line.contains(" leader ") && !line.starts_with(&name(WITNESS)))
        });
        // Until then the status is that of the victim's previous process.
        pair.until(survivor, "get problems -A", |list| list.contains("NodeLost"));
        pair.set_links(victim, "up");
        pair.start(victim, true);
        pair.wait_until_whole();
    }

    across(4, &|| {
        for node in NODES {
            pair.guideway(node, &format!("drain {}", name(node)));
            pair.podman(node, &format!("stop --time=50 {}", name(node)))
                .expect("it stops");
            pair.start(node, true);
            pair.guideway(node, &format!("undrain {}", name(node)));
            pair.wait_until_whole();
        }
    });
    for node in NODES {
        pair.podman(node, &format!("healthcheck run {}", name(node)))
            .expect("it is healthy");
        let pid = pair.podman(node, &format!("inspect --format={{{{.State.Pid}}}} {}", name(node)));
        let status = std::fs::read_to_string(format!("/proc/{}/status", pid.expect("it runs").trim()));
        let capabilities = if node == WITNESS {
            "0000000000000000"
        } else {
            "0000008000003400"
        };
        let status = status.expect("it runs");
        assert!(
            status.contains("Uid:\t65532") && status.contains(&format!("CapEff:\t{capabilities}")),
            "{status}"
        );
    }
}

#[test]
fn the_compose_file_has_the_settings_of_the_quadlet_unit() {
    let compose = repository::read(Path::new("deploy/container/compose.yaml"));
    let value = |key| quadlet(key).join(", ");
    assert_eq!(
        value("Image"),
        format!("localhost/guideway:{}", env!("CARGO_PKG_VERSION"))
    );
    for line in [
        format!("image: {}\n", value("Image")),
        format!("network_mode: {}\n", value("Network")),
        format!("volumes: [\"{}\"]\n", value("Volume")),
        format!("cap_drop: [{}]\n", value("DropCapability")),
        format!("cap_add: [{}]\n", value("AddCapability")),
    ] {
        assert!(compose.contains(&line), "{line}");
    }
}
