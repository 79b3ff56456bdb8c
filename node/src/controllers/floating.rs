//! Wires floating addresses into the node.
//!
//! Seven tasks live here, and end when the stop signal fires: two give the announcer its key and its settings (`settings.rs`), one reports the
//! announcer's view to the cluster (`reports.rs`), one gives up addresses that the node cannot serve (`eligibility.rs`),
//! one watches the BGP daemon (`bgp_sessions.rs`), one runs hooks (`hooks.rs`), and one resets connections whose address has left (`stranded.rs`). The
//! announcer's own threads outlive them, so that an address which no other node can take stays until the sessions have drained.

pub(crate) mod api;
mod bgp_daemon;
mod bgp_sessions;
mod eligibility;
mod hooks;
mod reports;
mod settings;
mod stranded;
mod withdrawal;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use guideway_consensus::Consensus;
use guideway_plan::{Incarnation, NodeId};
use guideway_vip::{Announcer, Handover, View};
use tokio::sync::watch;
use tokio::task::JoinSet;

pub(crate) use self::settings::Sources;
use crate::controllers::key_rotation;
use crate::data_path::DataPath;
use crate::telemetry::metrics::NodeMetrics;
use guideway_config::Failover;

/// How long a node that shuts down waits for other nodes to take its addresses. After that they fail over.
const TRANSFER_DEADLINE: Duration = Duration::from_secs(1);

/// How much longer it serves an address until the new owner's hook has succeeded. `TimeoutStopSec` of the unit must cover it.
const PROVIDER_DEADLINE: Duration = Duration::from_secs(60);

/// How long the new process of an upgrade waits for its first heartbeats. The old one waits 6 s for the confirmation.
const RESUME_DEADLINE: Duration = Duration::from_secs(4);

/// The floating addresses of a running node. Dropping the last reference to its announcer releases them.
pub(crate) struct Floating {
    announcer: Arc<Announcer>,
    node: NodeId,
    view: watch::Receiver<View>,
    stopping: watch::Sender<bool>,
}

/// What the heartbeats say, which needs no leader. It does not keep the announcer running.
pub(crate) struct HeartbeatView {
    announcer: Weak<Announcer>,
    view: watch::Receiver<View>,
}

impl HeartbeatView {
    pub(crate) fn heard(&self) -> BTreeSet<NodeId> {
        let announcer = self.announcer.upgrade();
        announcer.map(|announcer| announcer.peers().heard).unwrap_or_default()
    }

    pub(crate) fn owners(&self) -> BTreeMap<IpAddr, NodeId> {
        let view = self.view.borrow();
        let owners = (view.reports.iter()).filter_map(|(address, report)| Some((*address, report.owner?.node)));
        owners.collect()
    }
}

impl Floating {
    pub(crate) fn start(
        (failover, incarnation): (Failover, Incarnation),
        inherited: Option<Handover>,
        sources: Sources,
        tasks: &mut JoinSet<()>,
        stop: &watch::Sender<bool>,
    ) -> io::Result<Floating> {
        let consensus: Consensus = sources.consensus.clone();
        let node = consensus.node_id();
        let mut keyrings = consensus.credentials().watch_keyring();
        let forwarding = Arc::clone(sources.data_path.forwarding());
        let config = guideway_vip::Config {
            identity: (node, incarnation),
            key: key_rotation::heartbeat_key(&keyrings.borrow_and_update()),
            port: failover.port,
            interval: failover.heartbeat_interval,
            may_lease: Arc::new(move || !forwarding.forwarder.is_stalled()),
        };
        let is_upgrade = inherited.is_some();
        let (publisher, view) = watch::channel(inherited.as_ref().map(Handover::view).unwrap_or_default());
        let announcer = Arc::new(Announcer::start_with(config, inherited, move |view| {
            drop(publisher.send_replace(view))
        })?);
        tasks.spawn(until(
            stop,
            key_rotation::update_heartbeats(keyrings, Arc::clone(&announcer)),
        ));
        let stopping = watch::Sender::new(false);
        let eligibility = eligibility::EligibilityTask {
            consensus: consensus.clone(),
            data_path: sources.data_path.clone(),
            announcer: Arc::clone(&announcer),
            readiness: sources.readiness.clone(),
            views: view.clone(),
            stopping: stopping.subscribe(),
            is_upgrade,
        };
        tasks.spawn(until(stop, eligibility.run()));
        let (bgp_publisher, bgp_states) = watch::channel(bgp_sessions::BgpStates::new());
        let (data_path, daemon) = (sources.data_path.clone(), sources.bgp_daemon.clone());
        tasks.spawn(until(
            stop,
            bgp_sessions::follow(data_path, daemon, view.clone(), bgp_publisher),
        ));
        let (hooks, name) = (Arc::clone(&sources.hooks), sources.name.clone());
        tasks.spawn(until(
            stop,
            hooks::follow(hooks, name, Arc::clone(&announcer), view.clone()),
        ));
        let reporter = NodeMetrics::address_reports(&consensus);
        tasks.spawn(until(
            stop,
            stranded::reset(node, sources.data_path.clone(), view.clone()),
        ));
        tasks.spawn(until(
            stop,
            reports::report(consensus, incarnation, reporter, view.clone(), bgp_states),
        ));
        tasks.spawn(until(
            stop,
            settings::follow(sources, Arc::clone(&announcer), stopping.subscribe()),
        ));
        Ok(Floating {
            announcer,
            node,
            view,
            stopping,
        })
    }

    pub(crate) fn view(&self) -> watch::Receiver<View> {
        self.view.clone()
    }

    pub(crate) fn heartbeats(&self) -> HeartbeatView {
        HeartbeatView {
            announcer: Arc::downgrade(&self.announcer),
            view: self.view(),
        }
    }

    pub(crate) fn announcer(&self) -> &Announcer {
        &self.announcer
    }

    /// After an upgrade, waits until this process sends the heartbeats and renews the leases. Returns false on timeout.
    pub(crate) async fn wait_until_resumed(&self) -> bool {
        let announcer = Arc::clone(&self.announcer);
        let resumed = tokio::task::spawn_blocking(move || announcer.wait_until_resumed(RESUME_DEADLINE));
        resumed.await.unwrap_or(false)
    }

    /// Hands the addresses to other nodes, and resets the connections that cannot go on. The tasks must still run.
    pub(crate) async fn leave(&mut self, data_path: &DataPath) {
        self.stopping.send_replace(true);
        if self.view.borrow().reports.is_empty() {
            return;
        }
        let mut has_left = self.wait_until_left(TRANSFER_DEADLINE).await;
        if !has_left && self.view.borrow().reports.values().any(|report| report.retained) {
            tracing::info!("serving floating addresses until their hooks have moved them");
            has_left = self.wait_until_left(PROVIDER_DEADLINE).await;
        }
        if !has_left {
            tracing::warn!("floating address handover timed out; the addresses fail over when this node has stopped");
        }
        let view = self.view.borrow().clone();
        let addresses =
            stranded::without_second_chance(data_path, &view, stranded::addresses(self.node, &view, true)).await;
        stranded::close_connections(data_path, addresses).await;
    }

    async fn wait_until_left(&mut self, deadline: Duration) -> bool {
        let left = self.view.wait_for(|view| view.has_left);
        tokio::time::timeout(deadline, left).await.is_ok()
    }
}

/// `work`, until the stop signal fires.
fn until<F: Future<Output = ()>>(stop: &watch::Sender<bool>, work: F) -> impl Future<Output = ()> + use<F> {
    let mut stop = stop.subscribe();
    async move {
        tokio::select! {
            () = work => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }
}
