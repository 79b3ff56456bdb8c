//! The leases of a Backend with `singleWriter`: the real state machine and each node's real `Leases`, on clocks that drift.
//!
//! Raft is reduced to what the protocol may assume: one log, and reads that see every earlier commit. Anything may be late. The oracle
//! asks every data path, at every tick, where it would pass a client's data.

mod node;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_health::core::random::Random;
use guideway_model::command::{Proposal, SwitchoverStep};
use guideway_model::health::LocalHealth;
use guideway_model::meta::UnixMillis;
use guideway_model::state::Applied;
use guideway_model::{Command, Kind, ObjectKey, State};
use serde_json::{Value, json};

use self::node::Node;
use crate::action::NODES;
use crate::manifests;
use crate::oracle::Violation;

const TICK_MS: u64 = 20;
const ENDPOINTS: usize = 3;
const FAULTS: usize = 40;

/// Longer than the longest fault, a switchover's timeout and a lease.
const RECOVERY_MS: u64 = 20_000;

/// The assumptions of a run.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// How far a clock's rate is from the true one, in thousandths.
    pub drift: u64,
    /// Whether the data paths check a lease's deadline.
    pub is_fenced: bool,
}

impl Settings {
    /// The product, on clocks whose rates differ by just under a tenth.
    pub const PRODUCT: Settings = Settings {
        drift: 45,
        is_fenced: true,
    };
}

/// The log, and the network that leads to it.
struct Log {
    applied: Applied,
    /// The true time.
    millis: u64,
    random: Random,
    /// The longest delay of a message.
    delay_ms: u64,
    /// Proposals under way, with their times of arrival.
    proposals: Vec<(u64, Command)>,
}

struct Run {
    log: Log,
    nodes: Vec<Node>,
    settings: Settings,
    /// The endpoint that last received data, and how often that has changed.
    last: Option<SocketAddr>,
    changes: u64,
}

/// Runs random faults, and then lets the cluster recover. Returns how often the data went on to another endpoint.
///
/// # Errors
/// If two endpoints may receive data at once, or if a node has no writer in the end.
pub fn run(seed: u64, settings: Settings) -> Result<u64, Violation> {
    let mut run = Run::new(seed, settings);
    for _ in 0..FAULTS {
        run.inject_fault();
        let pause = run.log.below(2_500);
        run.wait(pause)?;
    }
    run.log.delay_ms = TICK_MS;
    run.nodes.iter().for_each(|node| run.log.commit(node.up()));
    run.vote(0, true);
    run.wait(RECOVERY_MS)?;
    let members = run
        .nodes
        .iter()
        .filter(|node| run.log.applied.state.node(node.id).is_some());
    let reached = Vec::from_iter(members.map(|node| node.reachable(run.log.millis, settings).len()));
    if reached.contains(&0) {
        return Err(run.violation("recovery", format!("the nodes reach {reached:?} endpoints")));
    }
    Ok(run.changes)
}

impl Run {
    fn new(seed: u64, settings: Settings) -> Run {
        let mut log = Log {
            applied: Applied::default(),
            millis: 0,
            random: Random::new(seed),
            delay_ms: TICK_MS,
            proposals: Vec::new(),
        };
        let weights = (0..ENDPOINTS).map(|number| (number, 1)).collect();
        let commands = manifests::bootstrap_commands(listeners_and_routes().map(manifests::create), &weights);
        commands.into_iter().for_each(|command| log.commit(command));
        log.commit(manifests::replace(backend(3)));
        let origin = Instant::now();
        let nodes = Vec::from_iter((0..NODES).map(|number| {
            let rate = 1_000 - settings.drift + 2 * settings.drift * log.below(2);
            Node::new(number, origin, rate)
        }));
        nodes.iter().for_each(|node| log.commit(node.up()));
        let mut run = Run {
            log,
            nodes,
            settings,
            last: None,
            changes: 0,
        };
        (0..ENDPOINTS).for_each(|number| run.vote(number, true));
        run
    }

    fn inject_fault(&mut self) {
        let (number, until) = (self.log.index_below(NODES), self.log.millis + self.log.below(8_000));
        let node = &mut self.nodes[number];
        match self.log.below(17) {
            0..=2 => node.cut_off_until = until,
            3 | 4 => node.paused_until = until,
            5 => {
                node.restart(self.log.millis);
                self.log.propose(node.up());
            }
            // The leader may be wrong about a node.
            6 => self.log.commit(node.down()),
            7 => self.log.commit(node.up()),
            8 if self.log.applied.state.nodes().count() == NODES && self.log.below(4) == 0 => {
                self.log.commit(Command::RemoveNode { node: node.id });
            }
            8 => self.log.delay_ms = [TICK_MS, 300, 5_000][self.log.index_below(3)],
            9 => {
                let seconds = 1 + self.log.below(5);
                self.log.commit(manifests::replace(backend(seconds)));
            }
            10 | 11 => self.switch_over(),
            12 => node.delegate(self.log.millis),
            _ => {
                let healthy = self.log.index_below(ENDPOINTS);
                (0..ENDPOINTS).for_each(|number| self.vote(number, number == healthy));
            }
        }
    }

    /// Its steps may arrive in any order, and its client may die.
    fn switch_over(&mut self) {
        let last = [SwitchoverStep::Finish, SwitchoverStep::Cancel, SwitchoverStep::Fence][self.log.index_below(3)];
        (0..ENDPOINTS).for_each(|number| self.vote(number, true));
        for step in [SwitchoverStep::Start { to: None }, SwitchoverStep::Fence, last] {
            self.log.propose(Command::Switchover {
                backend: key(Kind::Backend, "b"),
                name: self.log.millis.to_string(),
                step,
            });
        }
    }

    /// Every node reports an endpoint's health.
    fn vote(&mut self, endpoint: usize, up: bool) {
        let targets = self.log.applied.state.check_targets();
        let targets = targets.filter(|target| target.endpoint == manifests::endpoint(endpoint));
        let health = LocalHealth::new(up, String::new());
        let changes = Vec::from_iter(targets.map(|target| (target.clone(), Some(health.clone()))));
        for node in &self.nodes {
            self.log.commit(Command::ReportHealth {
                node: node.id,
                incarnation: node.incarnation,
                changes: changes.clone(),
            });
        }
    }

    fn wait(&mut self, millis: u64) -> Result<(), Violation> {
        for _ in 0..millis / TICK_MS {
            self.log.tick();
            self.nodes.iter_mut().for_each(|node| node.tick(&mut self.log));
            let reached = self
                .nodes
                .iter()
                .flat_map(|node| node.reachable(self.log.millis, self.settings));
            let reached = BTreeSet::from_iter(reached);
            if reached.len() > 1 {
                return Err(self.violation("single writer", format!("data may reach {reached:?}")));
            }
            if let Some(endpoint) = reached.first() {
                self.changes += u64::from(self.last.replace(*endpoint).is_some_and(|last| last != *endpoint));
            }
        }
        Ok(())
    }

    fn violation(&self, oracle: &'static str, found: String) -> Violation {
        let millis = self.log.millis;
        Violation { oracle, found, millis }
    }
}

impl Log {
    fn below(&mut self, bound: u64) -> u64 {
        self.random.part_of(Duration::from_secs(bound)).as_secs()
    }

    fn index_below(&mut self, bound: usize) -> usize {
        usize::try_from(self.below(bound as u64)).unwrap_or_default()
    }

    /// When a message that is sent now arrives.
    fn arrival(&mut self) -> u64 {
        self.millis + self.below(self.delay_ms)
    }

    fn propose(&mut self, command: Command) {
        let arrival = self.arrival();
        self.proposals.push((arrival, command));
    }

    fn commit(&mut self, command: Command) {
        let time = UnixMillis(1_000_000_000 + self.millis);
        let _outcome = Arc::<State>::make_mut(&mut self.applied.state).apply(Proposal { time, command });
        self.applied.index += 1;
    }

    fn tick(&mut self) {
        self.millis += TICK_MS;
        let now = self.millis;
        for (_, command) in Vec::from_iter(self.proposals.extract_if(.., |(arrival, _)| *arrival <= now)) {
            self.commit(command);
        }
        if now.is_multiple_of(1_000) {
            let before = UnixMillis(1_000_000_000 + now);
            self.commit(Command::Expire { before });
        }
    }
}

fn key(kind: Kind, name: &str) -> ObjectKey {
    ObjectKey {
        kind,
        namespace: "default".to_owned(),
        name: name.to_owned(),
    }
}

fn backend(lease_seconds: u64) -> Value {
    let mut backend = manifests::backend(&(0..ENDPOINTS).map(|number| (number, 1)).collect());
    backend["spec"]["singleWriter"] = json!({"leaseDuration": format!("{lease_seconds}s")});
    backend
}

/// Two routes share the Backend.
fn listeners_and_routes() -> [Value; 3] {
    let listeners = [1, 2].map(|port| json!({"name": format!("l{port}"), "port": port, "protocol": "TCP"}));
    let gateway = json!({
        "kind": "Gateway",
        "metadata": {"name": "g", "namespace": "default"},
        "spec": {"gatewayClassName": "guideway", "listeners": listeners},
    });
    let [first, second] = [1, 2].map(|port| {
        let backend = json!({"group": "guideway.dev", "kind": "Backend", "name": "b"});
        json!({
            "kind": "TCPRoute",
            "metadata": {"name": format!("r{port}"), "namespace": "default"},
            "spec": {"parentRefs": [{"name": "g", "port": port}], "rules": [{"backendRefs": [backend]}]},
        })
    });
    [gateway, first, second]
}
