//! The workload of the upgrade test: writes, TCP connections and UDP flows that run while nodes restart, and their checks.

pub mod mixed;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::member::Member;
use crate::wait::{self, StopOnDrop};
use crate::workload::flow_group::{FlowGroup, LabelledEndpoint, Shortage};
use crate::workload::traffic::Session;
use crate::{Addresses, Api, Endpoint, manifest};

const FLOWS: usize = 300;
const ENDPOINTS: u8 = 12;

/// Routes, their endpoints and their clients.
pub struct Workload {
    streams: Vec<Endpoint>,
    echoes: Vec<LabelledEndpoint>,
    port: u16,
    from: IpAddr,
    flows: FlowGroup,
    /// Steps so far; each adds a UDP endpoint, so that only pins keep the flows where they are.
    steps: usize,
    acknowledged: BTreeSet<String>,
    connections: usize,
    rounds: usize,
}

impl Workload {
    /// Creates the routes, and opens the flows through the first node.
    pub fn start(addresses: &Addresses, nodes: &[Member]) -> Workload {
        let all: Vec<IpAddr> = nodes.iter().map(|node| node.address().into()).collect();
        let (port, from) = (addresses.free_port(), addresses.client(0).into());
        let echo = |number| LabelledEndpoint::start(&format!("e{number}"), addresses.endpoint(number));
        let mut workload = Workload {
            streams: (0..2)
                .map(|number| Endpoint::start("tcp", addresses.endpoint(number)))
                .collect(),
            echoes: (0..ENDPOINTS).map(echo).collect(),
            port,
            from,
            flows: FlowGroup::new(FLOWS, from, &[port]).expect("sockets"),
            steps: 0,
            acknowledged: BTreeSet::new(),
            connections: 0,
            rounds: 0,
        };
        let listeners = ["TCP", "UDP"]
            .map(|protocol| serde_json::json!({"name": protocol.to_lowercase(), "protocol": protocol, "port": port}));
        let gateway = manifest::gateway_with("edge", listeners.into_iter().collect());
        let streams: Vec<SocketAddr> = workload.streams.iter().map(Endpoint::address).collect();
        let api = nodes[0].api();
        workload.add_endpoint(nodes);
        api.apply_together(&[
            manifest::backend("tcp", &streams),
            manifest::route_to_backend("TCPRoute", "tcp", "edge", "tcp", "tcp"),
            manifest::route_to_backend("UDPRoute", "udp", "edge", "udp", "udp"),
            gateway.clone(),
        ]);
        api.wait_condition(&gateway, "Programmed", "True");
        ask(&mut workload.flows, all[0]);
        workload
    }

    /// Stops a node, lets `change` act on it, and starts it, all under the workload.
    pub fn restart(&mut self, nodes: &mut [Member], index: usize, change: impl FnOnce(&mut Member)) {
        self.during(nodes, Some(index), |nodes| {
            nodes[index].stop();
            change(&mut nodes[index]);
            nodes[index].start();
        });
    }

    /// Runs `step` under the workload. The flows go through the node that the step restarts until it begins, and through
    /// another from then on, as when an address moves.
    pub fn during(&mut self, nodes: &mut [Member], restarts: Option<usize>, step: impl FnOnce(&mut [Member])) {
        let first = restarts.unwrap_or(0);
        ask(&mut self.flows, nodes[first].address().into());
        self.add_endpoint(nodes);
        let other = &nodes[(first + 1) % nodes.len()];
        let (api, listener) = (other.api(), SocketAddr::from((other.address(), self.port)));
        let (done, from, steps, flows) = (AtomicBool::new(false), self.from, self.steps, &mut self.flows);
        let (written, connections, rounds) = std::thread::scope(|scope| {
            let stop = StopOnDrop(&done);
            let writer = scope.spawn(|| write(&api, steps, &done));
            let tcp = scope.spawn(|| {
                let mut held = Session::open(listener, from).expect("a connection");
                repeat(&done, || {
                    held.echo("held").expect("a connection through a running node survives");
                    Session::open(listener, from)
                        .and_then(Session::end)
                        .expect("a new connection");
                })
            });
            let udp = scope.spawn(|| repeat(&done, || ask(flows, listener.ip())));
            step(nodes);
            wait::until("three live voters", || {
                nodes.iter().try_for_each(|node| node.api().voters(3))
            });
            drop(stop);
            let passed = "the workload's checks pass";
            (
                writer.join().expect(passed),
                tcp.join().expect(passed),
                udp.join().expect(passed),
            )
        });
        assert!(!written.is_empty(), "no write was acknowledged during the step");
        self.acknowledged.extend(written);
        self.connections += connections;
        self.rounds += rounds;
        let apis: Vec<Api> = nodes.iter().map(Member::api).collect();
        check_writes(&apis, &self.acknowledged);
        check_equal_states(&apis);
    }

    /// The totals that the checks covered.
    pub fn summary(&self) -> String {
        let (writes, connections, rounds) = (self.acknowledged.len(), self.connections, self.rounds);
        format!(
            "0 of {writes} acknowledged writes lost, 0 of {connections} TCP connections failed, 0 of {FLOWS} UDP flows moved in {rounds} rounds"
        )
    }

    fn add_endpoint(&mut self, nodes: &[Member]) {
        self.steps += 1;
        let echoes: Vec<SocketAddr> = self.echoes[..=self.steps]
            .iter()
            .map(LabelledEndpoint::address)
            .collect();
        let api = nodes[0].api();
        api.apply(&manifest::backend("udp", &echoes));
        wait::until("the new table is active on every node", || {
            let nodes = api.nodes()?;
            let is_settled = nodes.iter().all(|node| {
                let status = &node.object["status"];
                node.applied_index == nodes[0].applied_index
                    && status["preparedGeneration"].is_null()
                    && status["planGeneration"] == status["activeGeneration"]
            });
            is_settled.then_some(()).ok_or(format!("{nodes:?}"))
        });
    }
}

/// Every node has every acknowledged write.
fn check_writes(apis: &[Api], acknowledged: &BTreeSet<String>) {
    for api in apis {
        let stored = wait::until("a list", || api.list("/api/v1/namespaces/default/configmaps", 5000));
        let names: BTreeSet<&str> = stored
            .iter()
            .filter_map(|object| object["metadata"]["name"].as_str())
            .collect();
        let lost: Vec<_> = acknowledged
            .iter()
            .filter(|name| !names.contains(name.as_str()))
            .collect();
        assert!(lost.is_empty(), "{} lacks {lost:?}", api.url(""));
    }
}

/// Every node has the same bytes at the same log index, whichever binary it runs.
fn check_equal_states(apis: &[Api]) {
    wait::until("equal backups from every node", || {
        let backup = |api: &Api| api.get("/backup").map_err(|error| error.to_string());
        let backups = apis.iter().map(backup).collect::<Result<Vec<_>, _>>()?;
        let are_equal = backups
            .iter()
            .all(|backup| backup.status == 200 && backup.body == backups[0].body);
        are_equal.then_some(()).ok_or("they differ".to_owned())
    });
}

/// Sends on every flow through a node; each must reach the endpoint that it reached first.
fn ask(flows: &mut FlowGroup, node: IpAddr) {
    let round = flows.ask(node, Shortage::Nowhere).expect("every flow is answered");
    assert_eq!(round.moves(), 0, "through {node}: {round:?}");
}

/// Creates objects until `done`; returns the names of those that were.
fn write(api: &Api, step: usize, done: &AtomicBool) -> Vec<String> {
    let mut acknowledged = Vec::new();
    let mut number = 0;
    repeat(done, || {
        number += 1;
        let name = format!("write-{step}-{number}");
        if api
            .create(&manifest::config_map(&name, "x"))
            .is_ok_and(|response| response.status == 201)
        {
            acknowledged.push(name);
        }
    });
    acknowledged
}

/// Repeats `action` until `done`, and once more after it; returns how often.
fn repeat(done: &AtomicBool, mut action: impl FnMut()) -> usize {
    let mut count = 0;
    loop {
        let is_last = done.load(Ordering::Relaxed);
        action();
        count += 1;
        if is_last {
            return count;
        }
        wait::pause();
    }
}
