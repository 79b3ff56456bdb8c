//! Node startup. Each phase takes the handles of earlier phases and returns its own.

mod consensus;
mod controllers;
mod data_path;
mod migration;
mod telemetry;
mod traffic;

use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use guideway_config::{Config, Effective};
use guideway_plan::Incarnation;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;
use uuid::Uuid;

use super::upgrade::take_over::Predecessor;
use super::upgrade::{API_SOCKET, METRICS_SOCKET, PEER_SOCKET};
use super::{Node, StartError, Tasks, api};
use crate::controllers::floating::api::outlast_moves;
use crate::lifecycle::api_backend::ConsensusCluster;
use crate::parts::Parts;
use crate::rpc::Phase;
use crate::system::{keepalive, request_runtime};

/// The inputs of every phase, and the tasks and sockets that the phases have created so far.
struct Startup<'a> {
    config: &'a Config,
    parts: Arc<dyn Parts>,
    incarnation: Incarnation,
    is_upgrade: bool,
    sockets: Vec<(&'static str, OwnedFd)>,
    /// The runtime of the API and the metrics server.
    requests: Handle,
    servers: Tasks,
    workers: Tasks,
    /// Whether the metrics and peer listeners accept connections. False until an upgrade commits.
    serving: watch::Sender<bool>,
    /// Publishes each phase's handles to the peer RPC server.
    phase: watch::Sender<Phase>,
}

impl Node {
    /// Starts a node with the hooks in `parts`, and returns once it is serving.
    ///
    /// # Errors
    /// A component failed to start. Those started before it have been dropped.
    pub async fn start(config: &Config, parts: Arc<dyn Parts>) -> Result<Node, StartError> {
        Box::pin(Node::start_after(config, None, parts, None)).await
    }

    /// [`Node::start`], taking over from the old process of an upgrade if there is one. Until that has committed, this
    /// one accepts no connection and runs no controller but the planner.
    pub(super) async fn start_after(
        config: &Config,
        effective: Option<&Effective>,
        parts: Arc<dyn Parts>,
        mut predecessor: Option<&mut Predecessor<'_>>,
    ) -> Result<Node, StartError> {
        guideway_https::set_proxy(config.http_proxy.clone());
        let mut inherit = |name: &str, address: SocketAddr| predecessor.as_mut()?.sections.take_listener(name, address);
        let old_metrics = inherit(METRICS_SOCKET, config.metrics_listen);
        let old_api = inherit(API_SOCKET, config.api_listen);
        let old_peer = inherit(PEER_SOCKET, config.peer_listen);
        let mut startup = Startup::new(config, parts, predecessor.as_deref())?;

        let telemetry = telemetry::start(&mut startup, effective, old_metrics).await?;
        let member = consensus::start(&mut startup, &telemetry, old_peer, predecessor.as_deref()).await?;
        let api_listener = match old_api {
            Some(listener) => TcpListener::from_std(listener).map_err(StartError::Socket)?,
            None => api::bind(config).await?,
        };
        keepalive::enable(&api_listener).map_err(StartError::Socket)?;
        outlast_moves(&api_listener);
        startup.keep_for_upgrade(API_SOCKET, &api_listener)?;
        let (planes, import) = data_path::start(&startup, &telemetry, &member, predecessor.as_deref_mut())?;
        let traffic = traffic::start(&mut startup, &telemetry, &member, &planes, predecessor.zip(import)).await?;
        controllers::start(&mut startup, &telemetry, &member, &planes, &traffic);
        let cluster = ConsensusCluster::new(
            member.consensus.clone(),
            telemetry.readiness.clone(),
            planes.data_path.clone(),
            traffic.floating.heartbeats(),
            member.user_events,
            startup.parts,
        );
        api::serve(
            config,
            &member.consensus,
            (api_listener, traffic.api_addresses),
            (cluster, telemetry.render, member.replica.audit),
            (&mut startup.servers, &startup.requests),
        )?;

        Ok(Node {
            id: member.consensus.node_id(),
            incarnation: startup.incarnation,
            consensus: member.consensus,
            data_plane: planes.data_plane,
            floating: traffic.floating,
            forwarding: planes.data_path.forwarding().clone(),
            data_path: planes.data_path,
            readiness: telemetry.readiness,
            syslog: telemetry.syslog,
            workers: startup.workers,
            servers: startup.servers,
            shutdown_deadline: config.shutdown_deadline,
            upgrade_deadline: config.upgrade_deadline,
            sockets: startup.sockets,
        })
    }
}

impl<'a> Startup<'a> {
    fn new(
        config: &'a Config,
        parts: Arc<dyn Parts>,
        predecessor: Option<&Predecessor<'_>>,
    ) -> Result<Startup<'a>, StartError> {
        Ok(Startup {
            config,
            parts,
            incarnation: predecessor.map_or_else(incarnation, Predecessor::incarnation),
            is_upgrade: predecessor.is_some(),
            sockets: Vec::new(),
            requests: request_runtime::handle().map_err(StartError::Socket)?,
            servers: Tasks::new(),
            workers: Tasks::new(),
            serving: watch::Sender::new(predecessor.is_none()),
            phase: watch::Sender::new(Phase::Telemetry),
        })
    }

    /// Duplicates a listening socket, so that a later upgrade can hand it over.
    fn keep_for_upgrade(&mut self, name: &'static str, listener: &TcpListener) -> Result<(), StartError> {
        let duplicate = listener.as_fd().try_clone_to_owned().map_err(StartError::Socket)?;
        self.sockets.push((name, duplicate));
        Ok(())
    }
}

/// Random, so that every start of a node is distinct.
fn incarnation() -> Incarnation {
    let (high, low) = Uuid::new_v4().as_u64_pair();
    Incarnation(high ^ low)
}
