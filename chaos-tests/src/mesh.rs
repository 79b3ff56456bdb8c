//! UDP flows through every node toward a changing set of labelled endpoints.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use serde_json::{Value, json};

use crate::workload::flow_group::{FlowGroup, LabelledEndpoint, Round, Shortage};
use crate::{Api, Cluster, manifest, wait};

/// Name of its Gateway, UDPRoute and Backend.
const NAME: &str = "mesh";

/// Ports that each client has a flow on.
const PORTS: usize = 4;

/// A UDPRoute on four ports, its endpoints, and the flows through each node.
pub struct Mesh {
    /// All endpoints; the pool has a subset.
    pub endpoints: Vec<LabelledEndpoint>,
    ports: Vec<u16>,
    /// One for each node, in the order of the nodes.
    groups: Vec<FlowGroup>,
    /// The node with too few ephemeral ports for its flows, if any.
    short: Option<usize>,
    /// The Backend's current endpoints and weights.
    set: Vec<(usize, u32)>,
}

impl Mesh {
    /// Starts `count` endpoints, and routes to those in `set`.
    pub fn start(cluster: &Cluster, count: u8, set: &[(usize, u32)]) -> Mesh {
        let endpoints: Vec<LabelledEndpoint> = (0..count)
            .map(|number| LabelledEndpoint::start(&format!("e{number}"), cluster.addresses().endpoint(number)))
            .collect();
        let mut ports = BTreeSet::new();
        while ports.len() < PORTS {
            ports.insert(cluster.free_port());
        }
        let mut mesh = Mesh {
            endpoints,
            ports: ports.into_iter().collect(),
            groups: Vec::new(),
            short: None,
            set: Vec::new(),
        };
        let api = cluster.api(0);
        let listeners: Vec<Value> = mesh
            .ports
            .iter()
            .map(|port| json!({"name": format!("udp-{port}"), "protocol": "UDP", "port": port}))
            .collect();
        let gateway = manifest::gateway_with(NAME, listeners.into());
        api.apply(&gateway);
        mesh.put(&api, set);
        let mut route = manifest::route_to_backend("UDPRoute", NAME, NAME, "unused", NAME);
        route["spec"]["parentRefs"] = json!([{"name": NAME}]);
        api.apply(&route);
        let policy = json!({"udp": {"idleTimeout": "1h"}});
        api.apply(&manifest::backend_traffic_policy(NAME, "UDPRoute", NAME, policy));
        api.wait_parent_condition(&route, "Accepted", "True", "Accepted");
        api.wait_condition(&gateway, "Programmed", "True");
        cluster.wait_caught_up(&(0..cluster.size()).collect::<Vec<usize>>());
        mesh
    }

    /// Replaces the set of endpoints, each with its weight.
    pub fn put(&mut self, api: &Api, set: &[(usize, u32)]) {
        self.put_with(api, set, Vec::new());
    }

    /// [`Mesh::put`], atomically with other objects.
    pub fn put_with(&mut self, api: &Api, set: &[(usize, u32)], mut objects: Vec<Value>) {
        self.set = set.to_vec();
        let endpoints = set.iter().map(|(number, weight)| (self.address(*number), *weight));
        objects.push(manifest::weighted_backend(NAME, endpoints));
        api.apply_together(&objects);
    }

    /// Deletes the Gateway, which ends all flows.
    pub fn end(&self, api: &Api) {
        api.delete(&manifest::gateway(NAME, &[]));
    }

    /// The current endpoints and weights.
    pub fn set(&self) -> &[(usize, u32)] {
        &self.set
    }

    /// An endpoint's address.
    pub fn address(&self, number: usize) -> SocketAddr {
        self.endpoints[number].address()
    }

    /// Opens the flows of `clients` clients per node. The node `short` may drop some, for lack of ephemeral ports.
    pub fn open(&mut self, cluster: &Cluster, clients: usize, short: Option<usize>) {
        self.short = short;
        for index in 0..cluster.size() {
            let from = cluster.addresses().client(u8::try_from(index).expect("few nodes"));
            let group = FlowGroup::new(clients, from, &self.ports).expect("sockets for the clients");
            self.groups.push(group);
        }
        let opened = self.ask(cluster, None);
        assert_eq!(opened.moves(), 0, "a first probe cannot move a flow");
    }

    /// The number of flows, including dropped ones.
    pub fn flows(&self) -> usize {
        self.groups.iter().map(FlowGroup::flows).sum()
    }

    /// How many flows have an endpoint.
    pub fn served(&self) -> usize {
        self.groups.iter().map(FlowGroup::served).sum()
    }

    /// Stops probing the dropped flows.
    pub fn give_up_unserved(&mut self) {
        self.groups.iter_mut().for_each(FlowGroup::give_up_unserved);
    }

    /// Probes every flow through its original node. `gone` is the label of a removed endpoint.
    pub fn ask(&mut self, cluster: &Cluster, gone: Option<&str>) -> Round {
        let ways: Vec<usize> = (0..self.groups.len()).collect();
        self.ask_through(cluster, &ways, gone)
    }

    /// Probes every flow; those of node `n` go through the node `ways[n]`.
    pub fn ask_through(&mut self, cluster: &Cluster, ways: &[usize], gone: Option<&str>) -> Round {
        let asked = self.try_through(cluster, ways, gone);
        asked.unwrap_or_else(|problem| panic!("{problem}\n{}", cluster.output()))
    }

    /// [`Mesh::ask_through`] without the panic.
    ///
    /// # Errors
    /// A flow got no reply in any attempt.
    pub fn try_through(&mut self, cluster: &Cluster, ways: &[usize], gone: Option<&str>) -> Result<Round, String> {
        let short = self.short;
        let ways = ways
            .iter()
            .map(|way| (cluster.node(*way).address, shortage(short, *way, gone)));
        let ways: Vec<(IpAddr, Shortage<'_>)> = ways.collect();
        let rounds: Vec<Result<Round, String>> = std::thread::scope(|scope| {
            let groups = self.groups.iter_mut().zip(&ways);
            let asking = groups.map(|(group, (node, shortage))| scope.spawn(|| group.ask(*node, *shortage)));
            let asking: Vec<_> = asking.collect();
            asking
                .into_iter()
                .map(|asked| asked.join().expect("no client panics"))
                .collect()
        });
        let mut all = Round::default();
        for round in rounds {
            all.add(round?);
        }
        Ok(all)
    }

    /// Probes the flows of node `group` through the node `way`.
    pub fn ask_group_through(&mut self, cluster: &Cluster, group: usize, way: usize) -> Round {
        let shortage = shortage(self.short, way, None);
        let asked = self.groups[group].ask(cluster.node(way).address, shortage);
        asked.unwrap_or_else(|problem| panic!("{problem}\n{}", cluster.output()))
    }

    /// Forgets the endpoints that one node's flows selected on the node of their last probe.
    pub fn forget_last_selections(&mut self, group: usize) {
        self.groups[group].forget_last_selections();
    }

    /// Forgets the endpoints of one node's flows.
    pub fn forget_all(&mut self, group: usize) {
        self.groups[group].forget_all();
    }

    /// The source address of one node's clients.
    pub fn client(&self, group: usize) -> IpAddr {
        self.groups[group].client(0).ip()
    }

    /// Each flow's client address, listener port and endpoint label.
    pub fn homes(&self) -> impl Iterator<Item = (SocketAddr, u16, &str)> {
        self.groups.iter().flat_map(FlowGroup::homes)
    }
}

fn shortage(short: Option<usize>, way: usize, gone: Option<&str>) -> Shortage<'_> {
    if short == Some(way) {
        Shortage::OfPorts { gone }
    } else {
        Shortage::Nowhere
    }
}

/// Waits until these nodes have caught up, run the same generation, and prepare no other.
pub fn wait_settled(cluster: &Cluster, nodes: &[usize]) {
    cluster.wait_caught_up(nodes);
    wait::until("no generation is being prepared", || {
        let statuses = nodes
            .iter()
            .map(|index| cluster.node(*index).field(&cluster.api(*index), "/status"));
        let statuses: Vec<Value> = statuses.collect::<Result<_, String>>()?;
        let settled = statuses.iter().all(|status| {
            let (runs, active) = (&status["planGeneration"], &status["activeGeneration"]);
            status["preparedGeneration"].is_null() && runs == active && *active == statuses[0]["activeGeneration"]
        });
        if settled { Ok(()) } else { Err(format!("{statuses:?}")) }
    });
}

/// Waits until these nodes hold every pin that they need. After a barrier timeout, a busy node may still be pinning
/// although the change is active.
pub fn wait_pinned(cluster: &Cluster, nodes: &[usize]) {
    for index in nodes {
        wait::until(&format!("node {index} has the pins it needs"), || {
            let figure = |metric| cluster.sample(&[*index], metric, &[]);
            let (needed, held) = (figure("guideway_node_pins_needed"), figure("guideway_node_pins_held"));
            if needed == held {
                Ok(())
            } else {
                Err(format!("{held} of {needed}"))
            }
        });
    }
}
