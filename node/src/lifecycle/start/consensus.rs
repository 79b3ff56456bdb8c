//! Startup phase 2: consensus, the audit log, and catching up with the committed log.

use std::sync::Arc;
use std::time::Duration;

use guideway_admin::node_info;
use guideway_api::{AuditConfig, AuditLog, AuditSink};
use guideway_config::{AuditTarget, Config};
use guideway_consensus::{Consensus, Tuning};
use guideway_dataplane::AccessLogSink;
use tokio::sync::watch;

use super::telemetry::Telemetry;
use super::{Startup, migration};
use crate::data_path::CurrentPlan;
use crate::lifecycle::upgrade::take_over::Predecessor;
use crate::lifecycle::{StartError, TakeOverError, Tasks};
use crate::rpc::{Phase, Replica, RpcServer};
use crate::system::old_processes;
use crate::telemetry::readiness::Readiness;
use crate::telemetry::syslog::SyslogSink;
use crate::telemetry::user_events::UserEventLog;

/// Timeout of each catch-up attempt after a stale start.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// Pause between attempts, which may fail immediately, for example on a failed store.
const CATCH_UP_PAUSE: Duration = Duration::from_secs(1);

/// This node as a cluster member that serves no traffic yet.
pub(super) struct Member {
    pub(super) consensus: Consensus,
    pub(super) replica: Replica,
    pub(super) user_events: UserEventLog,
    pub(super) plan: CurrentPlan,
}

pub(super) async fn start(
    startup: &mut Startup<'_>,
    telemetry: &Telemetry,
    inherited: Option<std::net::TcpListener>,
    predecessor: Option<&Predecessor<'_>>,
) -> Result<Member, StartError> {
    let config = startup.config;
    let user_events = UserEventLog::new(startup.incarnation);
    let settings = consensus_config(startup, telemetry, user_events.clone());
    let consensus = Consensus::start_with(settings, inherited, startup.serving.subscribe()).await?;
    // After consensus, so that a node that never joined reports that, and not an error of the audit log.
    let replica = Replica {
        audit: audit(config, telemetry.syslog.audit.clone())?,
        applied: consensus.watch(),
    };
    startup.phase.send_replace(Phase::Consensus(replica.clone()));
    let plan = CurrentPlan::default();
    telemetry.metrics.collector.follow(consensus.clone(), plan.clone());
    tracing::info!(node = %config.name, id = %consensus.node_id(), peer = %config.peer_listen, "opened the Raft log");
    let (readiness, workers) = (&telemetry.readiness, &mut startup.workers);
    match predecessor {
        Some(predecessor) => catch_up_with(predecessor, &consensus, readiness, workers).await?,
        None => {
            migration::wait(&consensus).await;
            catch_up(config, &consensus, readiness, workers).await;
            // A node without a snapshot knows the level only after it has replayed its log.
            migration::wait(&consensus).await;
        }
    }
    Ok(Member {
        consensus,
        replica,
        user_events,
        plan,
    })
}

fn consensus_config(
    startup: &Startup<'_>,
    telemetry: &Telemetry,
    user_events: UserEventLog,
) -> guideway_consensus::Config {
    let (config, incarnation, parts) = (startup.config, startup.incarnation, startup.parts.clone());
    let server = RpcServer::new(
        startup.phase.subscribe(),
        incarnation,
        user_events,
        telemetry.diagnostics.clone(),
    );
    let (stats_phase, audit_phase) = (startup.phase.subscribe(), startup.phase.subscribe());
    let (data_dir, sources) = (config.data_dir.clone(), config.data.source_addresses.clone());
    guideway_consensus::Config {
        data_dir: config.data_dir.clone(),
        peer_listen: config.peer_listen,
        facts: node_info::node_info(config),
        names: node_info::names(config),
        incarnation,
        figures: Arc::new(move || {
            let phase = stats_phase.borrow().clone();
            phase.stats(&sources, old_processes::processes(&data_dir).values().sum())
        }),
        answers: Arc::new(move |request| server.answer(request)),
        ledger: Arc::new(move || {
            let audit = audit_phase.borrow().replica().map(|replica| replica.audit.clone());
            Box::pin(async move {
                let audit = audit.ok_or("the node is starting; nothing was changed, try again")?;
                audit.admit_admin_request().await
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

/// Waits until this node has applied the leader's commit index. After `start.wait` the node starts with its last known
/// committed state, and a task keeps waiting.
async fn catch_up(config: &Config, consensus: &Consensus, readiness: &Readiness, workers: &mut Tasks) {
    match consensus.caught_up(config.start_wait).await {
        Ok(index) => {
            tracing::info!(index, "caught up with the committed log");
            readiness.caught_up(index);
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
                .spawn(retry_catch_up(consensus.clone(), readiness.clone(), stop));
        }
    }
}

/// Catches up with the old process of an upgrade, with or without a leader.
async fn catch_up_with(
    predecessor: &Predecessor<'_>,
    consensus: &Consensus,
    readiness: &Readiness,
    workers: &mut Tasks,
) -> Result<(), TakeOverError> {
    predecessor.catch_up(consensus).await?;
    if predecessor.is_caught_up {
        readiness.caught_up(consensus.watch().borrow().index);
    } else {
        let stop = workers.stop.subscribe();
        workers
            .running
            .spawn(retry_catch_up(consensus.clone(), readiness.clone(), stop));
    }
    Ok(())
}

/// Retries the catch-up until it succeeds, then idles until the stop signal.
async fn retry_catch_up(consensus: Consensus, readiness: Readiness, mut stop: watch::Receiver<bool>) {
    let caught_up = async {
        let index = loop {
            match consensus.caught_up(CATCH_UP_TIMEOUT).await {
                Ok(index) => break index,
                Err(_) => tokio::time::sleep(CATCH_UP_PAUSE).await,
            }
        };
        tracing::info!(index, "no longer stale");
        readiness.caught_up(index);
        std::future::pending().await
    };
    tokio::select! {
        () = caught_up => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
}

fn audit(config: &Config, syslog: Option<Arc<SyslogSink>>) -> Result<AuditLog, StartError> {
    let path = match &config.audit.target {
        AuditTarget::Off => return Ok(AuditLog::off()),
        AuditTarget::DataDir => config.data_dir.join("audit.log"),
        AuditTarget::File(path) => path.clone(),
    };
    let sink = syslog.map(|syslog| -> AuditSink { Box::new(move |lines: &str| syslog.send(lines.as_bytes())) });
    let settings = AuditConfig {
        path,
        max_bytes: config.audit.max_bytes,
        kept_files: config.audit.kept_files,
        queue: usize::try_from(config.audit.queue).unwrap_or(usize::MAX),
        timeout: config.audit.timeout,
        node: config.name.clone(),
    };
    Ok(AuditLog::open_with_sink(settings, sink)?)
}
