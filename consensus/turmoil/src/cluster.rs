//! The nodes, each a host of the simulated network with a data directory of its own.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::ensure;
use guideway_resources::level;
use guideway_consensus::{Config, Consensus, Founding, Joining, Names, Tuning};
use guideway_identity::JoinToken;
use guideway_state::{Command, State};
use guideway_resources::meta::{ObjectMeta, Uid};
use guideway_plan::node::{Incarnation, NodeInfo, NodeStats};
use guideway_resources::Object;
use guideway_resources::resource::Namespace;
use guideway_state::state::Applied;
use tempfile::TempDir;
use tokio::sync::watch;
use turmoil::Sim;

use crate::ledger::{Ledger, has};

/// The first one founds the cluster.
pub(crate) const NODES: [&str; 3] = ["a", "b", "c"];

const PORT: u16 = 7000;

/// Lifetime of join tokens.
const TOKEN_LIFE: Duration = Duration::from_mins(10);

/// Between two writes of a node.
const PAUSE: Duration = Duration::from_millis(20);

/// How nodes read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reads {
    /// With ReadIndex, as the product does.
    Linearizable,
    /// From the local state: a negative control that the checker must catch.
    Stale,
}

/// State shared between the nodes and the checker.
#[derive(Debug, Default)]
struct Table {
    /// Unused join tokens.
    tokens: Mutex<Vec<JoinToken>>,
    /// Each node's applied state since its last start.
    applied: Mutex<BTreeMap<&'static str, watch::Receiver<Applied>>>,
}

pub(crate) struct Cluster {
    pub(crate) ledger: Arc<Ledger>,
    table: Arc<Table>,
    folder: TempDir,
}

/// A node's configuration, reused across restarts.
#[derive(Clone)]
struct Member {
    name: &'static str,
    address: SocketAddr,
    data_dir: PathBuf,
    reads: Reads,
    ledger: Arc<Ledger>,
    table: Arc<Table>,
}

impl Cluster {
    /// Makes the first node's directory and registers all hosts.
    pub(crate) fn found(sim: &mut Sim<'_>, reads: Reads) -> anyhow::Result<Cluster> {
        let folder = tempfile::tempdir()?;
        let cluster = Cluster {
            ledger: Arc::default(),
            table: Arc::default(),
            folder,
        };
        for name in NODES {
            let member = Member {
                name,
                address: SocketAddr::new(sim.lookup(name), PORT),
                data_dir: cluster.folder.path().join(name),
                reads,
                ledger: Arc::clone(&cluster.ledger),
                table: Arc::clone(&cluster.table),
            };
            if name == NODES[0] {
                // A log of one voter needs no network.
                tokio::runtime::Runtime::new()?.block_on(member.found())?;
            }
            sim.host(name, move || {
                let member = member.clone();
                async move { member.run().await.map_err(Into::into) }
            });
        }
        Ok(cluster)
    }

    /// Whether every node counts all as live.
    pub(crate) fn is_whole(&self) -> bool {
        let states = self.states();
        let live = |state: &State| state.nodes().filter(|(_, record)| record.live).count();
        states.len() == NODES.len() && states.iter().all(|(_, applied)| live(&applied.state) == NODES.len())
    }

    /// Whether all nodes are live and have the same applied index.
    pub(crate) fn is_settled(&self) -> bool {
        let states = self.states();
        let index = states.first().map(|(_, applied)| applied.index);
        self.is_whole() && states.iter().all(|(_, applied)| Some(applied.index) == index)
    }

    /// Checks that no acknowledged write was lost or missed by a read, and that the states are identical.
    pub(crate) fn judge(&self) -> anyhow::Result<()> {
        let states = self.states();
        let bytes = |state: &State| -> Vec<Vec<u8>> { state.snapshot_records().collect() };
        let first = bytes(&states[0].1.state);
        for (node, applied) in &states {
            ensure!(bytes(&applied.state) == first, "the states of a and {node} differ");
            let acknowledged = self.ledger.acknowledged();
            let lost = acknowledged.iter().find(|name| !has(&applied.state, name));
            ensure!(lost.is_none(), "{node} has lost {lost:?}");
        }
        let missed = self.ledger.missed();
        ensure!(missed.is_empty(), "{}", missed.join("\n"));
        Ok(())
    }

    /// A summary for failure messages.
    pub(crate) fn describe(&self) -> String {
        let states = self.states().into_iter();
        let nodes = states.map(|(node, applied)| {
            let live = applied.state.nodes().filter(|(_, record)| record.live);
            let live: Vec<&str> = live.map(|(_, record)| record.facts.name.as_str()).collect();
            format!("{node} has applied {} and hears {live:?}", applied.index)
        });
        nodes.collect::<Vec<String>>().join("; ")
    }

    fn states(&self) -> Vec<(&'static str, Applied)> {
        let applied = self.table.applied.lock().unwrap_or_else(PoisonError::into_inner);
        applied
            .iter()
            .map(|(node, applied)| (*node, applied.borrow().clone()))
            .collect()
    }
}

impl Member {
    async fn found(&self) -> anyhow::Result<()> {
        let init = Command::InitCluster {
            cluster: Uid("turmoil".to_owned()),
            hash_seed: [7; 16],
            uids: [Uid("namespace".to_owned()), Uid("class".to_owned())],
            node: self.facts(),
        };
        let founding = Founding {
            peer_address: self.address.to_string(),
            names: self.names(),
            certificate_life: Tuning::default().certificate_life,
        };
        guideway_consensus::init(&self.data_dir, init, founding).await?;
        Ok(())
    }

    /// One run of the node's process.
    async fn run(&self) -> anyhow::Result<()> {
        while !has_place(&self.data_dir) {
            self.join().await;
        }
        let node = self.start().await?;
        self.show(&node);
        if self.name == NODES[0] {
            self.invite(&node).await;
        }
        self.work(&node).await
    }

    /// Publishes this run's applied state to the checker.
    fn show(&self, node: &Consensus) {
        let mut applied = self.table.applied.lock().unwrap_or_else(PoisonError::into_inner);
        applied.insert(self.name, node.watch());
    }

    async fn start(&self) -> anyhow::Result<Consensus> {
        static STARTS: AtomicU64 = AtomicU64::new(1);
        let config = Config {
            data_dir: self.data_dir.clone(),
            // A host of turmoil listens on all of its addresses.
            peer_listen: SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), PORT),
            facts: self.facts(),
            names: self.names(),
            incarnation: Incarnation(STARTS.fetch_add(1, Ordering::Relaxed)),
            figures: Arc::new(NodeStats::default),
            answers: Arc::new(|question| Box::pin(async move { question })),
            ledger: guideway_consensus::no_audit_sink(),
            entries: guideway_consensus::as_written(),
            // Each simulated host has a clock of its own, and the Raft clock that would be slowed belongs to the
            // process.
            tuning: Tuning {
                max_timeout_scale: 1,
                ..Tuning::default()
            },
        };
        Ok(Consensus::start(config).await?)
    }

    /// Makes the tokens for the others, once.
    async fn invite(&self, node: &Consensus) {
        while node.watch().borrow().state.nodes().count() == 1 && self.tokens().len() < NODES.len() - 1 {
            match node.invite(&self.address.to_string(), TOKEN_LIFE).await {
                Ok(token) => self.tokens().push(token),
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    /// Tries to join, if a token is available.
    async fn join(&self) {
        let Some(token) = self.tokens().pop() else {
            return tokio::time::sleep(PAUSE).await;
        };
        let joining = Joining {
            token: token.clone(),
            member: None,
            facts: self.facts(),
            names: self.names(),
        };
        if guideway_consensus::join(&self.data_dir, joining).await.is_err() {
            // The token stays valid for the same name.
            self.tokens().push(token);
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Alternates writes and checked reads until the workload is stopped.
    async fn work(&self, node: &Consensus) -> anyhow::Result<()> {
        static WRITES: AtomicU64 = AtomicU64::new(1);
        loop {
            if !self.ledger.is_closed() {
                let name = format!("{}-{}", self.name, WRITES.fetch_add(1, Ordering::Relaxed));
                match node.propose(create(&name)).await {
                    Ok(_) => self.ledger.wrote(name),
                    Err(error) if error.may_have_happened() => self.ledger.lost_sight(),
                    Err(_) => {}
                }
                let least = self.ledger.acknowledged();
                let applied = match self.reads {
                    Reads::Linearizable => node.linearizable().await.ok(),
                    Reads::Stale => Some(node.watch().borrow().clone()),
                };
                if let Some(applied) = applied {
                    self.ledger.read(self.name, &least, &applied.state);
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    fn tokens(&self) -> std::sync::MutexGuard<'_, Vec<JoinToken>> {
        self.table.tokens.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn names(&self) -> Names {
        Names {
            dns: Vec::new(),
            ips: vec![self.address.ip()],
        }
    }

    fn facts(&self) -> NodeInfo {
        NodeInfo {
            name: self.name.to_owned(),
            peer_address: self.address.to_string(),
            api_url: String::new(),
            metrics_url: String::new(),
            data_address: None,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            level: level::CURRENT,
            witness: false,
        }
    }
}

/// Whether `init` or `join` has completed; both write the identity file last.
fn has_place(data_dir: &Path) -> bool {
    guideway_consensus::identity_summary(data_dir).is_ok_and(|identity| identity.is_some())
}

fn create(name: &str) -> Command {
    let metadata = ObjectMeta {
        name: name.to_owned(),
        ..ObjectMeta::default()
    };
    let namespace = Namespace {
        metadata,
        ..Namespace::default()
    };
    Command::Create {
        object: Object::Namespace(Arc::new(namespace)),
        uid: Uid(name.to_owned()),
    }
}
