//! Startup phase 4: floating addresses, the first plan, and the commit of an in-place upgrade.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use guideway_dataplane::plane::upgrade::Import;
use guideway_state::state::Applied;
use tokio::sync::watch;

use super::Startup;
use super::consensus::Member;
use super::data_path::Planes;
use super::telemetry::Telemetry;
use crate::controllers::floating::{Floating, Sources};
use crate::controllers::own_sockets::OwnSockets;
use crate::controllers::planner::{Loops, Planner, StartupReporter};
use crate::controllers::{forwarding, key_rotation};
use crate::data_path::DataPath;
use crate::lifecycle::upgrade::take_over::Predecessor;
use crate::lifecycle::upgrade::{FORWARDING_LABELS, PROXIED_CONNECTIONS};
use crate::lifecycle::{StartError, TakeOverError, Tasks};

pub(super) struct Traffic {
    pub(super) floating: Floating,
    pub(super) loops: watch::Receiver<Arc<Loops>>,
    /// The floating addresses on which the API listens.
    pub(super) api_addresses: watch::Sender<BTreeSet<IpAddr>>,
}

pub(super) async fn start(
    startup: &mut Startup<'_>,
    telemetry: &Telemetry,
    member: &Member,
    planes: &Planes,
    upgrade: Option<(&mut Predecessor<'_>, Import)>,
) -> Result<Traffic, StartError> {
    let api_addresses = watch::Sender::default();
    let sources = Sources {
        parts: startup.parts.clone(),
        bgp_daemon: startup.config.bgp_daemon.clone(),
        hooks: startup.config.hooks.clone().into(),
        failover_port: startup.config.failover.port,
        name: startup.config.name.clone(),
        api: api_addresses.subscribe(),
        consensus: member.consensus.clone(),
        binds: planes.filter.binds(),
        data_path: planes.data_path.clone(),
        readiness: telemetry.readiness.clone(),
    };
    let Some((predecessor, mut import)) = upgrade else {
        let floating = start_floating(startup, sources, None)?;
        // Nothing that stored configuration can take away is acquired after this point.
        let (loops, _) = start_planner(startup, telemetry, member, planes).await;
        return Ok(Traffic {
            floating,
            loops,
            api_addresses,
        });
    };

    let (loops, has_plan) = start_planner(startup, telemetry, member, planes).await;
    if !has_plan {
        return Err(TakeOverError::Plan.into());
    }
    let inherited = predecessor.receive_sessions(&mut import)?;
    // The upgrade is committed from here on, and a failure is a crash.
    let floating = start_floating(startup, sources, inherited)?;
    planes.data_path.leases().end_upgrade();
    // Before the controllers start: they would report that the node needs no pins and has no sessions.
    import.adopt();
    startup.serving.send_replace(true);
    let labels = predecessor
        .sections
        .take(FORWARDING_LABELS)
        .map(|section| section.payload);
    let activated = activate_forwarding(&planes.data_path, &floating, labels.unwrap_or_default());
    // The confirmation ends the old process: its heartbeats, and its program's ability to open flows.
    let (activated, has_resumed) = tokio::join!(activated, floating.wait_until_resumed());
    if has_resumed {
        predecessor.confirm();
    } else {
        predecessor.report_failure("it has sent no heartbeat, so its floating addresses may fail over");
    }
    activated?;
    if let Some(section) = predecessor.sections.take(PROXIED_CONNECTIONS) {
        let own = planes.data_path.forwarding().clone();
        drop(tokio::task::spawn_blocking(move || own.forwarder.import_connections(&section.payload)).await);
    }
    Ok(Traffic {
        floating,
        loops,
        api_addresses,
    })
}

fn start_floating(
    startup: &mut Startup<'_>,
    sources: Sources,
    inherited: Option<guideway_vip::Handover>,
) -> Result<Floating, StartError> {
    let (own, workers) = ((startup.config.failover, startup.incarnation), &mut startup.workers);
    Floating::start(own, inherited, sources, &mut workers.running, &workers.stop).map_err(StartError::Floating)
}

async fn activate_forwarding(data_path: &DataPath, floating: &Floating, labels: Vec<u8>) -> Result<(), StartError> {
    let (own, view) = (data_path.forwarding().clone(), floating.view().borrow().clone());
    let cluster = forwarding::cluster(&data_path.state(), data_path.node(), &view, &[].into());
    let activate = move || {
        own.forwarder.set_cluster(cluster);
        own.forwarder.import_labels(&labels);
        own.forwarder.activate();
    };
    tokio::task::spawn_blocking(activate)
        .await
        .map_err(|error| StartError::Forwarding(error.into()))
}

/// Returns the forwarding loops that the planner finds, and whether the first plan compiled.
async fn start_planner(
    startup: &mut Startup<'_>,
    telemetry: &Telemetry,
    member: &Member,
    planes: &Planes,
) -> (watch::Receiver<Arc<Loops>>, bool) {
    let (consensus, workers) = (&member.consensus, &mut startup.workers);
    let (forwarded, decryptable) = watch::channel(consensus.watch().borrow().clone());
    workers.spawn(key_rotation::forward_decryptable(consensus.clone(), forwarded));
    let planner = Planner::new(
        (consensus.clone(), decryptable.clone(), planes.own_verdicts.subscribe()),
        planes.data_plane.clone(),
        (planes.pins.clone(), planes.data_path.leases().clone()),
        member.plan.clone(),
        telemetry.metrics.clone(),
        (
            planes.filter.clone(),
            consensus.credentials().sealing().clone(),
            OwnSockets::of(startup.config),
        ),
    );
    let loops = planner.loops();
    let reporter = StartupReporter {
        data_plane: planes.data_plane.clone(),
        activated: planes.wakes.plans.clone(),
        readiness: telemetry.readiness.clone(),
    };
    let has_plan = run_planner(planner, decryptable, reporter, workers).await;
    (loops, has_plan)
}

/// Activates the first plan, waits for its listeners, and follows the state. If the stored configuration cannot be
/// compiled, the node starts unready, so that the configuration can be corrected through its API. Returns whether there
/// is a plan.
async fn run_planner(
    mut planner: Planner,
    mut applied: watch::Receiver<Applied>,
    mut reporter: StartupReporter,
    workers: &mut Tasks,
) -> bool {
    let mut stop = workers.stop.subscribe();
    let mut result = planner.activate().await;
    let has_plan = result.is_ok();
    if let Ok(index) = result {
        reporter.report(index, &mut stop).await;
    }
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
            if let Ok(index) = result {
                reporter.report(index, &mut stop).await;
            }
        }
        planner.run(reporter, stop).await;
    });
    has_plan
}
