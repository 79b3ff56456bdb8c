//! The start order of a node.

use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use guideway_api::{AuditConfig, AuditLog};
use guideway_consensus::{Consensus, Tuning};
use guideway_dataplane::DataPlane;
use guideway_health::Prober;
use guideway_model::node::NodeFigures;
use guideway_model::pin::Holder;
use guideway_model::state::Applied;
use guideway_model::{Incarnation, NodeId};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use uuid::Uuid;

use super::upgrade::take_over::Predecessor;
use super::upgrade::{API_SOCKET, FORWARDING, METRICS_SOCKET, PEER_SOCKET};
use super::{Node, StartError, TakeOverError, Tasks, api};
use crate::config::{AccessLogTarget, AuditTarget, Config};
use crate::controllers::binds::BindReporter;
use crate::controllers::change_log;
use crate::controllers::diagnosis::Diagnosis;
use crate::controllers::drains::DrainTask;
use crate::controllers::floating::{Floating, Sources};
use crate::controllers::forwarding;
use crate::controllers::health::HealthTask;
use crate::controllers::key_rotation;
use crate::controllers::leader::LeaderTask;
use crate::controllers::observer::WakeUps;
use crate::controllers::own_sockets::OwnSockets;
use crate::controllers::pins::{PinOutlet, PinTask, Pinned};
use crate::controllers::planner::Planner;
use crate::controllers::reserved::ListenerFilter;
use crate::controllers::resolver::ResolverTask;
use crate::lifecycle::api_backend::ConsensusCluster;
use crate::lifecycle::node_info;
use crate::rpc::{RpcClient, RpcServer};
use crate::shared::data_plane::DataPlaneSlot;
use crate::shared::forwarding::Forwarding;
use crate::shared::hooks::Parts;
use crate::system::old_processes;
use crate::telemetry::exporter;
use crate::telemetry::metrics::NodeMetrics;
use crate::telemetry::readiness::Readiness;
use crate::telemetry::user_events::UserEventLog;

/// How long one try to learn the commit index may take after a stale start; then it is tried again.
const CATCH_UP_TRY: Duration = Duration::from_secs(60);

/// Pause between two such tries: one may fail at once, with the store for example.
const CATCH_UP_PAUSE: Duration = Duration::from_secs(1);

impl Node {
    /// Starts everything that `config` asks for, put together of `parts`; returns when the node serves.
    ///
    /// # Errors
    /// What could not be started; everything started before it has been dropped.
    pub async fn start(config: &Config, parts: Arc<dyn Parts>) -> Result<Node, StartError> {
        Box::pin(Node::start_after(config, parts, None)).await
    }

    /// [`Node::start`], taking over from the old process of an upgrade if there is one. Until that has committed, this one accepts
    /// no connection and runs no controller but the planner.
    pub(super) async fn start_after(
        config: &Config,
        parts: Arc<dyn Parts>,
        mut predecessor: Option<&mut Predecessor<'_>>,
    ) -> Result<Node, StartError> {
        let serving = watch::Sender::new(predecessor.is_none());
        let mut inherit = |name: &str, address: SocketAddr| predecessor.as_mut()?.sections.take_listener(name, address);
        let old_metrics = inherit(METRICS_SOCKET, config.metrics_listen);
        let old_api = inherit(API_SOCKET, config.api_listen);
        let old_peer = inherit(PEER_SOCKET, config.peer_listen);
        let recorder = exporter::recorder()?;
        let metrics = NodeMetrics::register();
        let readiness = Readiness::new(metrics.ready.clone());
        let mut workers = Tasks::new();
        let mut servers = Tasks::new();
        let metrics_listener = match old_metrics {
            Some(listener) => TcpListener::from_std(listener).map_err(StartError::Socket)?,
            None => exporter::bind(config.metrics_listen).await?,
        };
        let mut sockets = vec![(METRICS_SOCKET, duplicate(&metrics_listener)?)];
        exporter::start(
            &mut servers.running,
            (metrics_listener, serving.subscribe()),
            recorder.clone(),
            metrics.clone(),
            servers.stop.subscribe(),
        );

        let incarnation = predecessor
            .as_deref()
            .map_or_else(incarnation, Predecessor::incarnation);
        let slot = DataPlaneSlot::default();
        slot.set_source_addresses(config.data.source_addresses.clone());
        let deeds = UserEventLog::new(incarnation);
        let book = Arc::new(OnceLock::new());
        let kept = (slot.clone(), deeds.clone(), Arc::clone(&book));
        let consensus = consensus_config(config, incarnation, kept, parts.clone());
        let consensus = Consensus::start_with(consensus, old_peer, serving.subscribe()).await?;
        // A node without a place has no folder for it either, and that is what it is to say.
        let audit = audit(config)?;
        book.get_or_init(|| audit.clone());
        slot.follow(consensus.node_id(), consensus.watch());
        metrics.collector.follow(consensus.clone(), slot.clone());
        tracing::info!(node = %config.name, id = %consensus.node_id(), peer = %config.peer_listen, "opened the Raft log");
        match predecessor.as_deref() {
            Some(predecessor) => catch_up_with(predecessor, &consensus, &readiness, &mut workers).await?,
            None => catch_up(config, &consensus, &readiness, &mut workers).await,
        }

        let metrics_of_api = metrics.clone();
        let api_listener = match old_api {
            Some(listener) => TcpListener::from_std(listener).map_err(StartError::Socket)?,
            None => api::bind(config).await?,
        };
        sockets.push((API_SOCKET, duplicate(&api_listener)?));
        let (observer, wakes) = WakeUps::new();
        let settings = data_plane_config(config, (consensus.node_id(), incarnation));
        let (data_plane, mut import) = match predecessor.as_deref().map(Predecessor::clock_origin) {
            Some(origin) => {
                let (data_plane, import) = DataPlane::start_standby(settings, Arc::new(observer), origin)?;
                (data_plane, Some(import))
            }
            None => (DataPlane::start(settings, Arc::new(observer))?, None),
        };
        let data_plane = Arc::new(data_plane);
        slot.fill(data_plane.clone());
        let pins = PinOutlet::new(Arc::new(Pinned {
            data_plane: data_plane.clone(),
            parts: parts.clone(),
        }));
        let forwarding = start_forwarding(config, (&consensus, &data_plane), &*parts, predecessor.as_deref_mut())?;
        slot.set_forwarding(forwarding.clone());
        let planes = (data_plane.clone(), forwarding.clone());
        let filter = ListenerFilter::new(config, consensus.watch(), planes, parts.clone());
        let binds = filter.binds();
        let api_addresses = watch::Sender::default();
        let start_floating = |inherited: Option<guideway_vip::Handover>, workers: &mut Tasks| {
            let sources = Sources {
                parts: parts.clone(),
                api: api_addresses.subscribe(),
                consensus: consensus.clone(),
                binds: binds.clone(),
                slot: slot.clone(),
                readiness: readiness.clone(),
            };
            let own = (config.failover, incarnation);
            let floating = Floating::start(own, inherited, sources, &mut workers.running, &workers.stop);
            floating.map_err(StartError::Floating)
        };
        let floating = predecessor
            .is_none()
            .then(|| start_floating(None, &mut workers))
            .transpose()?;

        // Nothing that stored configuration can take away is acquired after this point.
        let (forwarded, decryptable) = watch::channel(consensus.watch().borrow().clone());
        workers.spawn(key_rotation::forward_decryptable(consensus.clone(), forwarded));
        let planner = Planner::new(
            (consensus.node_id(), decryptable.clone()),
            data_plane.clone(),
            pins.clone(),
            slot.clone(),
            metrics.clone(),
            (
                Arc::new(filter),
                consensus.credentials().sealing().clone(),
                OwnSockets::of(config),
            ),
        );
        let loops = planner.loops();
        let has_plan = start_planner(planner, decryptable, &readiness, &mut workers).await;
        let inherited = match (predecessor.as_deref_mut(), &mut import) {
            (Some(_), _) if !has_plan => return Err(TakeOverError::Plan.into()),
            (Some(predecessor), Some(import)) => predecessor.receive_sessions(import)?,
            _ => None,
        };

        // An upgrade is committed from here on, and a failure is a crash.
        let floating = match floating {
            Some(floating) => floating,
            None => start_floating(inherited, &mut workers)?,
        };
        if let (Some(predecessor), Some(import)) = (predecessor, import) {
            // Before the controllers start: they would report that the node needs no pins and has no sessions.
            import.adopt();
            serving.send_replace(true);
            predecessor.confirm();
            let (own, view) = (forwarding.clone(), floating.view().borrow().clone());
            let cluster = forwarding::cluster(
                &consensus.watch().borrow().state,
                consensus.node_id(),
                &view,
                &[].into(),
            );
            let activate = move || {
                own.forwarder.set_cluster(cluster);
                own.forwarder.activate();
            };
            tokio::task::spawn_blocking(activate)
                .await
                .map_err(|error| StartError::Forwarding(error.into()))?;
        }
        servers.spawn(forwarding::follow(
            consensus.clone(),
            forwarding.clone(),
            slot.clone(),
            floating.view(),
        ));
        servers.spawn(forwarding::replication::run(consensus.clone(), forwarding.clone()));
        workers.spawn(change_log::run(consensus.watch(), readiness.clone()));
        let reporter = BindReporter {
            consensus: consensus.clone(),
            incarnation,
            binds,
            changed: wakes.binds,
            metrics: metrics.clone(),
        };
        workers.running.spawn(reporter.run(workers.stop.subscribe()));
        let diagnosis = Diagnosis {
            forwarding: forwarding.clone(),
            loops,
            consensus: consensus.clone(),
            incarnation,
            data_plane: data_plane.clone(),
            metrics: metrics.clone(),
        };
        workers.running.spawn(diagnosis.run(workers.stop.subscribe()));
        let pinning = PinTask {
            consensus: consensus.clone(),
            holder: Holder {
                node: consensus.node_id(),
                incarnation,
            },
            outlet: pins,
            wake: wakes.pins,
            metrics: metrics.clone(),
        };
        workers.running.spawn(pinning.run(workers.stop.subscribe()));
        let leading = LeaderTask {
            consensus: consensus.clone(),
            asker: RpcClient::new(consensus.clone()),
            metrics: metrics.clone(),
        };
        workers.running.spawn(leading.run(workers.stop.subscribe()));
        let draining = DrainTask {
            consensus: consensus.clone(),
            incarnation,
            slot: slot.clone(),
            readiness: readiness.clone(),
        };
        workers.running.spawn(draining.run(workers.stop.subscribe()));
        let prober = prober(config, incarnation);
        slot.set_prober(prober.clone());
        let health = HealthTask {
            consensus: consensus.clone(),
            incarnation,
            data_plane: data_plane.clone(),
            slot: slot.clone(),
            readiness: readiness.clone(),
            prober,
            suspected: wakes.suspects,
            metrics: metrics.clone(),
            own: OwnSockets::of(config),
        };
        workers.running.spawn(health.run(workers.stop.subscribe()));
        let resolving = ResolverTask {
            consensus: consensus.clone(),
            incarnation,
            dns: config.dns.clone(),
            metrics,
        };
        workers.running.spawn(resolving.run(workers.stop.subscribe()));
        let text = {
            let metrics = metrics_of_api;
            Arc::new(move || exporter::render(&recorder, &metrics))
        };
        let cluster = ConsensusCluster::new(consensus.clone(), readiness.clone(), slot.clone(), deeds, parts);
        api::serve(
            config,
            &consensus,
            (api_listener, api_addresses),
            (cluster, text, audit),
            &mut servers,
        )?;
        Ok(Node {
            id: consensus.node_id(),
            incarnation,
            consensus,
            data_plane,
            floating,
            forwarding,
            slot,
            readiness,
            workers,
            servers,
            shutdown_deadline: config.shutdown_deadline,
            upgrade_deadline: config.upgrade_deadline,
            sockets,
        })
    }
}

/// The program is loaded with the first plan. In an upgrade it is attached only after the commit.
fn start_forwarding(
    config: &Config,
    (consensus, data_plane): (&Consensus, &DataPlane),
    parts: &dyn Parts,
    predecessor: Option<&mut Predecessor<'_>>,
) -> Result<Arc<Forwarding>, StartError> {
    let node = consensus.node_id();
    let settings = forwarding::forwarder_config(config, node, parts.replicates_flows());
    let started = Forwarding::start(settings, data_plane).map_err(StartError::Forwarding)?;
    if let Some(mut section) = predecessor.and_then(|predecessor| predecessor.sections.take(FORWARDING)) {
        let taken = started.forwarder.take_over(&section.payload, section.descriptors.pop());
        taken.map_err(StartError::Forwarding)?;
    }
    let state = consensus.watch().borrow().state.clone();
    let cluster = forwarding::cluster(&state, node, &guideway_vip::View::default(), &[].into());
    started.forwarder.set_cluster(cluster);
    Ok(started)
}

impl Tasks {
    fn new() -> Tasks {
        Tasks {
            running: JoinSet::new(),
            stop: watch::channel(false).0,
        }
    }

    /// Runs `work` until the stop signal fires.
    pub(super) fn spawn(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        let mut stop = self.stop.subscribe();
        self.running.spawn(async move {
            tokio::select! {
                () = work => {}
                _ = stop.wait_for(|stop| *stop) => {}
            }
        });
    }
}

/// Activates the first plan and follows the state. If the stored configuration cannot be compiled, the node starts unready, so that the
/// configuration can be corrected through its API. Returns whether there is a plan.
async fn start_planner(
    mut planner: Planner,
    mut applied: watch::Receiver<Applied>,
    readiness: &Readiness,
    workers: &mut Tasks,
) -> bool {
    let mut stop = workers.stop.subscribe();
    let mut result = planner.activate().await;
    let has_plan = result.is_ok();
    if has_plan {
        readiness.data_plane_runs();
    }
    let readiness = readiness.clone();
    workers.running.spawn(async move {
        while let Err(error) = result {
            tracing::error!(
                "{}; this node serves no traffic until the configuration changes",
                StartError::Plan(error)
            );
            tokio::select! {
                changed = applied.changed() => if changed.is_err() { return },
                _ = stop.wait_for(|stop| *stop) => return,
            }
            result = planner.activate().await;
        }
        readiness.data_plane_runs();
        planner.run(stop).await;
    });
    has_plan
}

fn duplicate(listener: &TcpListener) -> Result<OwnedFd, StartError> {
    listener.as_fd().try_clone_to_owned().map_err(StartError::Socket)
}

/// Random, so that no two starts of a node are taken for one.
fn incarnation() -> Incarnation {
    let (high, low) = Uuid::new_v4().as_u64_pair();
    Incarnation(high ^ low)
}

fn consensus_config(
    config: &Config,
    incarnation: Incarnation,
    (slot, deeds, book): (DataPlaneSlot, UserEventLog, Arc<OnceLock<AuditLog>>),
    parts: Arc<dyn Parts>,
) -> guideway_consensus::Config {
    let answerer = RpcServer::new(slot.clone(), incarnation, deeds, Arc::clone(&book));
    let data_dir = config.data_dir.clone();
    guideway_consensus::Config {
        data_dir: config.data_dir.clone(),
        peer_listen: config.peer_listen,
        facts: node_info::facts(config),
        names: node_info::names(config),
        incarnation,
        figures: Arc::new(move || NodeFigures {
            old_process_sessions: old_processes::sessions(&data_dir).iter().sum(),
            ..slot.figures()
        }),
        answers: Arc::new(move |question| answerer.answer(question)),
        ledger: Arc::new(move || {
            let book = Arc::clone(&book);
            Box::pin(async move {
                let audit = book
                    .get()
                    .ok_or("the node is starting; nothing was changed, try again")?;
                audit.admit_errand().await
            })
        }),
        entries: Arc::new(move |proposal| parts.entry(proposal)),
        tuning: Tuning {
            snapshot_log_bytes: config.store.snapshot_log_bytes,
            free_space_mark: config.store.free_space_mark,
            certificate_life: config.certificate_life,
            ..config.raft.tuning()
        },
    }
}

fn data_plane_config(config: &Config, identity: (NodeId, Incarnation)) -> guideway_dataplane::Config {
    let target = match &config.access_log.target {
        AccessLogTarget::Off => guideway_dataplane::AccessLogTarget::Off,
        AccessLogTarget::Stdout => guideway_dataplane::AccessLogTarget::Stdout,
        AccessLogTarget::File(path) => guideway_dataplane::AccessLogTarget::File(path.clone()),
    };
    guideway_dataplane::Config {
        driver: config.data.driver,
        threads: config.data.threads,
        data_address: config.data.address,
        source_addresses: config.data.source_addresses.clone(),
        connect_timeout: config.data.connect_timeout,
        max_tries: config.data.max_tries,
        idle_timeout: config.data.idle_timeout,
        handshake_timeout: config.data.handshake_timeout,
        udp_idle_timeout: config.data.udp_idle_timeout,
        udp_max_flows: config.data.udp_max_flows,
        udp_max_flows_per_client: config.data.udp_max_flows_per_client,
        max_affinity_entries: usize::try_from(config.data.max_affinity_entries).unwrap_or(usize::MAX),
        access_log: guideway_dataplane::AccessLogConfig {
            target,
            open_lines: config.access_log.open_lines,
        },
        identity,
        ..guideway_dataplane::Config::default()
    }
}

/// Probes come from where sessions come from. Each start spreads them otherwise.
fn prober(config: &Config, incarnation: Incarnation) -> Prober {
    let first = |v4: bool| {
        config
            .data
            .source_addresses
            .iter()
            .copied()
            .find(|address| address.is_ipv4() == v4)
    };
    Prober::new(guideway_health::Config {
        sources: guideway_health::Sources {
            v4: first(true),
            v6: first(false),
        },
        seed: incarnation.0,
        ..guideway_health::Config::default()
    })
}

/// Waits for a leader to name the commit index and for this node to apply it. Without one within `start.wait` the
/// node goes on with what it knows committed, and a task waits on.
async fn catch_up(config: &Config, consensus: &Consensus, readiness: &Readiness, workers: &mut Tasks) {
    match consensus.caught_up(config.start_wait).await {
        Ok(index) => {
            tracing::info!(index, "caught up with the committed log");
            readiness.caught_up();
        }
        Err(error) => {
            tracing::warn!(
                %error,
                applied = consensus.status().last_applied,
                "stale: no leader has confirmed the commit index; serving the last known committed configuration"
            );
            let stop = workers.stop.subscribe();
            workers
                .running
                .spawn(look_on(consensus.clone(), readiness.clone(), stop));
        }
    }
}

/// Continues where the old process of an upgrade stands, with or without a leader.
async fn catch_up_with(
    predecessor: &Predecessor<'_>,
    consensus: &Consensus,
    readiness: &Readiness,
    workers: &mut Tasks,
) -> Result<(), TakeOverError> {
    predecessor.catch_up(consensus).await?;
    if predecessor.is_caught_up {
        readiness.caught_up();
    } else {
        let stop = workers.stop.subscribe();
        workers
            .running
            .spawn(look_on(consensus.clone(), readiness.clone(), stop));
    }
    Ok(())
}

/// Waits for a leader as long as it takes; then has nothing to do but to be stopped.
async fn look_on(consensus: Consensus, readiness: Readiness, mut stop: watch::Receiver<bool>) {
    let caught_up = async {
        let index = loop {
            match consensus.caught_up(CATCH_UP_TRY).await {
                Ok(index) => break index,
                Err(_) => tokio::time::sleep(CATCH_UP_PAUSE).await,
            }
        };
        tracing::info!(index, "no longer stale");
        readiness.caught_up();
        std::future::pending().await
    };
    tokio::select! {
        () = caught_up => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
}

fn audit(config: &Config) -> Result<AuditLog, StartError> {
    let path = match &config.audit.target {
        AuditTarget::Off => return Ok(AuditLog::off()),
        AuditTarget::DataDir => config.data_dir.join("audit.log"),
        AuditTarget::File(path) => path.clone(),
    };
    Ok(AuditLog::open(AuditConfig {
        path,
        max_bytes: config.audit.max_bytes,
        kept_files: config.audit.kept_files,
        queue: usize::try_from(config.audit.queue).unwrap_or(usize::MAX),
        patience: config.audit.patience,
        node: config.name.clone(),
    })?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The data plane's tests and examples run with its own defaults, and speak for a node only if those are the node's.
    #[test]
    fn the_defaults_of_the_keys_are_those_of_the_data_plane() {
        let (config, _) = Config::parse("node.toml".as_ref(), "name = \"a\"").expect("valid");
        let own = guideway_dataplane::Config::default();
        let from_keys = guideway_dataplane::Config {
            // A library writes nothing unless it is told to.
            access_log: own.access_log.clone(),
            ..data_plane_config(&config, own.identity)
        };
        assert_eq!(format!("{from_keys:#?}"), format!("{own:#?}"));
    }
}
