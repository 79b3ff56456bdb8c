//! A cluster of real `guideway` processes, on loopback or in network namespaces.

mod boxed;
mod shared;

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::addresses::Addresses;
use crate::api::{Api, NodeStatus};
use crate::boxes::Boxes;
use crate::hardware::Hardware;
use crate::member::{Launch, Member};
use crate::process::{self, Process};
use crate::wait;
use crate::workload::traffic::{self, Answer};

pub use boxed::FaultyPart;

/// A running cluster. Dropping it ends its processes.
#[derive(Debug)]
pub struct Cluster {
    /// The latest process of each node.
    processes: Vec<Process>,
    /// One per node, or empty. Dropped before the directories in which the disks are mounted.
    hardware: Vec<Hardware>,
    members: Vec<Member>,
    nodes: Vec<Node>,
    launch: Launch,
    /// One network namespace per node, from box 1; `None` on loopback.
    boxes: Option<Boxes>,
    kubeconfig: PathBuf,
    addresses: Addresses,
    directory: PathBuf,
    /// `None` if the test supplied the directory.
    temporary: Option<TempDir>,
    keep_alive: bool,
    /// That of the case, in a view of a shared cluster.
    namespace: Option<String>,
    last_kill: Option<SystemTime>,
}

/// One member.
#[derive(Clone, Debug)]
pub struct Node {
    /// Name in the cluster.
    pub name: String,
    /// Process id of its latest start.
    pub pid: u32,
    /// The address of its listeners.
    pub address: IpAddr,
    /// URL of its API.
    pub api: String,
    /// URL of its metrics.
    pub metrics: String,
    log: PathBuf,
}

/// The subdirectory of the nodes on loopback.
const NODES: &str = "nodes";

impl Cluster {
    /// Starts three nodes with an empty configuration and waits until they answer.
    pub fn start() -> Cluster {
        Cluster::start_with(&[])
    }

    /// [`Cluster::start`] with `KEY=VALUE` settings for every node.
    pub fn start_with(settings: &[&str]) -> Cluster {
        Cluster::start_nodes(3, settings)
    }

    /// Starts one node.
    pub fn start_single() -> Cluster {
        Cluster::start_nodes(1, &[])
    }

    /// Starts so many nodes, with `KEY=VALUE` settings.
    pub fn start_nodes(nodes: u8, settings: &[&str]) -> Cluster {
        let temporary = tempfile::tempdir().expect("a temporary directory can be made");
        let mut cluster = Cluster::start_in_with(temporary.path(), nodes, settings);
        cluster.temporary = Some(temporary);
        cluster
    }

    /// [`Cluster::start`] with everything in `directory`, which may have been prepared.
    pub fn start_in(directory: &Path) -> Cluster {
        Cluster::start_in_with(directory, 3, &[])
    }

    fn start_in_with(directory: &Path, nodes: u8, settings: &[&str]) -> Cluster {
        let launch = Launch {
            stops_with_test: true,
            ..Launch::default()
        };
        let mut cluster = Cluster::empty(directory, Addresses::claim(), None, launch);
        for number in 1..=nodes {
            let address = (u32::from(cluster.addresses.base()) + u32::from(number) - 1).into();
            let mut member = Member::prepare(&directory.join(NODES), &format!("node-{number}"), address);
            settings.iter().for_each(|setting| member.set(setting));
            cluster.add(member);
        }
        (0..cluster.size()).for_each(|index| cluster.wait_ready(index));
        cluster.wait_voting();
        // It has a context for each node. The last one's is current, so that kubectl outlives the first.
        let last = cluster.members.last().expect("a node");
        let text = wait::until("a kubeconfig", || last.guideway(&["kubeconfig", "--print"]));
        std::fs::write(&cluster.kubeconfig, text).expect("the directory is writable");
        cluster
    }

    fn empty(directory: &Path, addresses: Addresses, boxes: Option<Boxes>, launch: Launch) -> Cluster {
        Cluster {
            processes: Vec::new(),
            hardware: Vec::new(),
            members: Vec::new(),
            nodes: Vec::new(),
            launch,
            boxes,
            kubeconfig: directory.join("kubeconfig"),
            addresses,
            directory: directory.to_owned(),
            temporary: None,
            keep_alive: true,
            namespace: None,
            last_kill: None,
        }
    }

    /// Enrols and starts the next node. On loopback its output goes to [`Cluster::log_file`].
    fn add(&mut self, member: Member) {
        member.enrol(self.members.first());
        let (index, api, address) = (self.size(), member.api(), member.address());
        let metrics = match self.boxes {
            // The metrics listener is on the node's loopback.
            Some(_) => api.url("/metrics"),
            None => format!("http://{address}:7445/metrics"),
        };
        let log = member.config().with_file_name("guideway.log");
        let launch = Launch {
            log: self.boxes.is_none().then(|| log.clone()),
            ..self.launch.clone().on(self.hardware.get_mut(index))
        };
        let process = member.spawn_with(&launch);
        self.nodes.push(Node {
            name: member.name().to_owned(),
            pid: process.pid(),
            address: address.into(),
            api: format!("https://{address}:7443"),
            metrics,
            log,
        });
        self.processes.push(process);
        self.members.push(member);
        if index == 0 {
            // An invitation needs a leader, and each attempt starts a process.
            self.wait_ready(0);
        }
    }

    /// Waits until each node sees that all of them vote.
    fn wait_voting(&self) {
        for index in 0..self.size() {
            wait::until("every node votes", || {
                (self.api(index).voters(self.size())).map_err(|error| format!("{error}\n{}", self.output()))
            });
        }
    }

    /// Makes every request of [`Cluster::api`] open a new connection, for tests of TLS handshakes.
    pub fn without_keep_alive(mut self) -> Cluster {
        self.keep_alive = false;
        self
    }

    /// How many members there are.
    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    /// A member, from 0.
    pub fn node(&self, index: usize) -> &Node {
        &self.nodes[index]
    }

    /// A member's launcher.
    pub fn member(&self, index: usize) -> &Member {
        &self.members[index]
    }

    /// The API of a member.
    pub fn api(&self, index: usize) -> Api {
        Api::new(&self.nodes[index].api).keep_alive(self.keep_alive)
    }

    /// The kubeconfig that came with the cluster.
    pub fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// Addresses that belong to this cluster's test.
    pub fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// A directory that lives as long as the cluster.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// A port that is free on every node.
    pub fn free_port(&self) -> u16 {
        self.addresses.free_port()
    }

    /// A listener's address on a member.
    pub fn listener(&self, index: usize, port: u16) -> SocketAddr {
        SocketAddr::new(self.nodes[index].address, port)
    }

    /// A member's data directory.
    pub fn data_dir(&self, index: usize) -> PathBuf {
        self.members[index].data_dir().to_owned()
    }

    /// The data directories that [`Cluster::start_in`] will use.
    pub fn data_dirs(directory: &Path, count: usize) -> Vec<PathBuf> {
        (1..=count)
            .map(|number| directory.join(NODES).join(format!("node-{number}")).join("data"))
            .collect()
    }

    /// The output of a member's first process on loopback, which includes its access log.
    pub fn log_file(&self, index: usize) -> PathBuf {
        self.nodes[index].log.clone()
    }

    /// The last output of every node.
    pub fn output(&self) -> String {
        let mut text = String::new();
        for (index, (node, process)) in self.nodes.iter().zip(&self.processes).enumerate() {
            let log = std::fs::read(self.log_file(index)).unwrap_or_default();
            let end = String::from_utf8_lossy(&log[log.len().saturating_sub(8192)..]);
            text += &format!("== {}\n{end}{}\n", node.name, process.tail());
        }
        text
    }

    /// Waits until the nodes in `ask` agree on a live leader, and returns its index.
    pub fn leader(&self, ask: &[usize]) -> usize {
        wait::until("a leader", || {
            let mut seen = None;
            for &index in ask {
                let nodes = self.api(index).nodes()?;
                let leader = leader_of(&nodes).ok_or_else(|| format!("{nodes:?}"))?;
                let position = self
                    .nodes
                    .iter()
                    .position(|node| node.name == leader)
                    .ok_or_else(|| format!("{leader} is not of this cluster"))?;
                if *seen.get_or_insert(position) != position {
                    return Err(format!("nodes disagree: {nodes:?}"));
                }
            }
            let leader = seen.ok_or("no node was given")?;
            if process::is_running(self.nodes[leader].pid) {
                Ok(leader)
            } else {
                Err(format!("{} leads and is dead", self.nodes[leader].name))
            }
        })
    }

    /// `kill -9`, and waits until the process is gone and its sockets with it.
    pub fn kill(&mut self, index: usize) {
        let process = &mut self.processes[index];
        if process.exited().is_none() {
            process.end(Signal::KILL);
        }
        self.last_kill = Some(SystemTime::now());
    }

    pub(crate) fn last_kill(&self) -> Option<SystemTime> {
        self.last_kill
    }

    /// Starts a dead node again. Does not wait for it.
    pub fn start_again(&mut self, index: usize) {
        let launch = self.launch.clone().on(self.hardware.get_mut(index));
        self.processes[index] = self.members[index].spawn_with(&launch);
        self.nodes[index].pid = self.processes[index].pid();
    }

    /// A node's latest process.
    pub fn restarted(&mut self, index: usize) -> &mut Process {
        &mut self.processes[index]
    }

    /// Starts a dead node again and waits until it is ready.
    pub fn restart(&mut self, index: usize) {
        self.start_again(index);
        self.wait_ready(index);
    }

    /// Waits until a node says it is ready.
    pub fn wait_ready(&mut self, index: usize) {
        let api = self.api(index);
        let name = self.nodes[index].name.clone();
        wait::until(&format!("{name} is ready"), || {
            if let Some(status) = self.processes[index].exited() {
                panic!("{name} ended with {status}:\n{}", self.output());
            }
            let response = api.get("/readyz").map_err(|error| error.to_string())?;
            if response.status == 200 {
                Ok(())
            } else {
                Err(format!("{}: {}", response.status, response.text()))
            }
        });
    }

    /// Waits until these nodes reach the current applied index of the first of them.
    pub fn wait_caught_up(&self, indexes: &[usize]) {
        let target = wait::until("an applied index", || self.applied(indexes[0], indexes[0]));
        for &index in indexes {
            let name = &self.nodes[index].name;
            wait::until(&format!("{name} has applied index {target}"), || {
                let applied = self.applied(indexes[0], index)?;
                if applied >= target {
                    Ok(())
                } else {
                    Err(format!("at {applied}"))
                }
            });
        }
    }

    /// Waits until a new connection through each of these nodes satisfies `wanted`.
    pub fn wait_traffic(&self, indexes: &[usize], port: u16, what: &str, wanted: impl Fn(&Answer) -> bool) {
        for &index in indexes {
            let listener = self.listener(index, port);
            wait::until(&format!("{what} through {listener}"), || {
                match traffic::ask(listener, self.addresses.client(49)) {
                    Ok(response) if wanted(&response) => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            });
        }
    }

    /// Asserts that these nodes' processes are running.
    pub fn assert_running(&self, indexes: &[usize]) {
        for &index in indexes {
            let node = &self.nodes[index];
            assert!(
                process::is_running(node.pid),
                "{} (pid {}) has ended; output:\n{}",
                node.name,
                node.pid,
                self.output()
            );
        }
    }

    fn applied(&self, ask: usize, about: usize) -> Result<u64, String> {
        let nodes = self.api(ask).nodes()?;
        let name = &self.nodes[about].name;
        let node = nodes.iter().find(|node| node.name == *name).ok_or("not a member")?;
        node.applied_index.ok_or_else(|| format!("{name} does not answer"))
    }
}

impl Drop for Cluster {
    /// A graceful stop would wait for peers that have stopped already.
    fn drop(&mut self) {
        (0..self.processes.len()).for_each(|index| self.kill(index));
    }
}

fn leader_of(nodes: &[NodeStatus]) -> Option<&str> {
    nodes
        .iter()
        .find(|node| node.role == "leader")
        .map(|node| node.name.as_str())
}

impl Node {
    /// The value of one field of the `Node` object as another node lists it.
    pub fn field(&self, api: &Api, pointer: &str) -> Result<Value, String> {
        let nodes = api.nodes()?;
        let node = nodes.iter().find(|node| node.name == self.name).ok_or("not a member")?;
        node.object
            .pointer(pointer)
            .cloned()
            .ok_or_else(|| format!("{pointer} is not in {}", node.object))
    }
}
