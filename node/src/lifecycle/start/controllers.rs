//! Startup phase 5: the controllers.

use guideway_config::Config;
use guideway_health::Prober;
use guideway_plan::Incarnation;
use guideway_plan::pin::Holder;

use super::consensus::Member;
use super::data_path::Planes;
use super::telemetry::Telemetry;
use super::traffic::Traffic;
use super::{Startup, Tasks};
use crate::controllers::backups::BackupTask;
use crate::controllers::binds::BindReporter;
use crate::controllers::diagnosis::Diagnosis;
use crate::controllers::drains::DrainTask;
use crate::controllers::health::HealthTask;
use crate::controllers::leader::LeaderTask;
use crate::controllers::own_sockets::OwnSockets;
use crate::controllers::pins::PinTask;
use crate::controllers::resolver::ResolverTask;
use crate::controllers::{
    acme, bans, change_log, cleanup, cluster_limits, confirmations, flow_replication, forwarding, leases, move_reports,
    port_probes,
};
use crate::rpc::{Phase, RpcClient};
use guideway_api::AuditLog;

pub(super) fn start(
    startup: &mut Startup<'_>,
    telemetry: &Telemetry,
    member: &Member,
    planes: &Planes,
    traffic: &Traffic,
) {
    let (consensus, incarnation) = (&member.consensus, startup.incarnation);
    if !consensus.is_witness() {
        start_traffic_controllers(startup, telemetry, member, (planes, traffic));
    }
    let workers = &mut startup.workers;
    let audit = startup
        .phase
        .borrow()
        .replica()
        .map_or_else(AuditLog::off, |replica| replica.audit.clone());
    workers.spawn(confirmations::run(consensus.clone(), audit));
    workers.spawn(change_log::run(consensus.watch(), telemetry.readiness.clone()));
    workers.spawn(cleanup::run(
        consensus.clone(),
        member.plan.clone(),
        telemetry.object_series.clone(),
        &planes.data_plane,
    ));
    let pinning = PinTask {
        consensus: consensus.clone(),
        holder: Holder {
            node: consensus.node_id(),
            incarnation,
        },
        publisher: planes.pins.clone(),
        wake: planes.wakes.pins.clone(),
        metrics: telemetry.metrics.clone(),
    };
    workers.running.spawn(pinning.run(workers.stop.subscribe()));
    let leading = LeaderTask {
        consensus: consensus.clone(),
        rpc: RpcClient::new(consensus.clone()),
        metrics: telemetry.metrics.clone(),
    };
    workers.running.spawn(leading.run(workers.stop.subscribe()));
    let draining = DrainTask {
        consensus: consensus.clone(),
        incarnation,
        data_path: planes.data_path.clone(),
        readiness: telemetry.readiness.clone(),
    };
    workers.running.spawn(draining.run(workers.stop.subscribe()));
    start_backups(startup, member);
    (startup.workers).spawn(planes.data_path.clone().time_host_problems(consensus.clone()));
    (startup.workers).spawn(acme::run(consensus.clone(), startup.config.acme.clone()));
    start_health_checks(startup, telemetry, member, planes);
}

/// Starts what a witness does not run.
fn start_traffic_controllers(
    startup: &mut Startup<'_>,
    telemetry: &Telemetry,
    member: &Member,
    (planes, traffic): (&Planes, &Traffic),
) {
    let (config, consensus, forwarding) = (startup.config, &member.consensus, planes.data_path.forwarding());
    let (workers, servers) = (&mut startup.workers, &mut startup.servers);
    servers.spawn(forwarding::follow(
        consensus.clone(),
        forwarding.clone(),
        planes.data_path.clone(),
        traffic.floating.view(),
    ));
    servers.spawn(forwarding::replication::run(consensus.clone(), forwarding.clone()));
    if !startup.is_upgrade {
        let (data_path, readiness) = (planes.data_path.clone(), telemetry.readiness.clone());
        servers.spawn(forwarding::transfers::await_flows(
            consensus.clone(),
            data_path,
            readiness,
        ));
    }
    servers.spawn(forwarding::outlast_old_processes(
        forwarding.clone(),
        config.data_dir.clone(),
    ));
    servers.spawn(cluster_limits::run(
        consensus.clone(),
        planes.data_plane.cluster_limits(),
    ));
    servers.spawn(bans::run(
        consensus.clone(),
        planes.data_path.clone(),
        telemetry.metrics.clone(),
    ));
    servers.spawn(leases::run(consensus.clone(), planes.data_path.clone()));
    // A server, because a node that is shutting down may still own addresses.
    servers.spawn(acme::responder::run(planes.data_path.clone(), config.data.address));
    if startup.parts.replicates_proxied_flows() {
        let replicas = planes.data_path.flow_replicas().clone();
        servers.spawn(flow_replication::run(consensus.clone(), replicas));
    }
    let resolving = ResolverTask {
        consensus: consensus.clone(),
        incarnation: startup.incarnation,
        dns: config.dns.clone(),
        metrics: telemetry.metrics.clone(),
    };
    workers.running.spawn(resolving.run(workers.stop.subscribe()));
    start_reporters(workers, startup.incarnation, (telemetry, member, planes, traffic));
}

/// Starts the tasks that report binds, diagnoses and moves to the cluster.
fn start_reporters(
    workers: &mut Tasks,
    incarnation: Incarnation,
    (telemetry, member, planes, traffic): (&Telemetry, &Member, &Planes, &Traffic),
) {
    let consensus = &member.consensus;
    let reporter = BindReporter {
        consensus: consensus.clone(),
        incarnation,
        binds: planes.filter.binds(),
        changed: planes.wakes.binds.clone(),
        readiness: telemetry.readiness.clone(),
        metrics: telemetry.metrics.clone(),
    };
    workers.running.spawn(reporter.run(workers.stop.subscribe()));
    let (blocked_ports, blocked) = tokio::sync::watch::channel(Default::default());
    workers.spawn(port_probes::run(
        consensus.clone(),
        planes.data_path.clone(),
        blocked_ports,
    ));
    workers.spawn(move_reports::run(
        consensus.clone(),
        planes.data_path.clone(),
        traffic.floating.view(),
    ));
    let diagnosis = Diagnosis {
        blocked,
        data_path: planes.data_path.clone(),
        binds: planes.filter.binds(),
        loops: traffic.loops.clone(),
        consensus: consensus.clone(),
        incarnation,
        data_plane: planes.data_plane.clone(),
        metrics: telemetry.metrics.clone(),
    };
    workers.running.spawn(diagnosis.run(workers.stop.subscribe()));
}

fn start_backups(startup: &mut Startup<'_>, member: &Member) {
    if let Some(schedule) = startup.config.backup.clone() {
        let task = BackupTask {
            consensus: member.consensus.clone(),
            node: startup.config.name.clone(),
            schedule,
            free_space_mark: startup.config.store.free_space_mark,
        };
        startup.workers.spawn(task.run());
    }
}

fn start_health_checks(startup: &mut Startup<'_>, telemetry: &Telemetry, member: &Member, planes: &Planes) {
    let (config, consensus, incarnation) = (startup.config, &member.consensus, startup.incarnation);
    let workers = &mut startup.workers;
    let prober = prober(config, incarnation);
    let phase = Phase::Controllers(member.replica.clone(), planes.data_path.clone(), prober.clone());
    startup.phase.send_replace(phase);
    let health = HealthTask {
        consensus: consensus.clone(),
        incarnation,
        data_plane: planes.data_plane.clone(),
        data_path: planes.data_path.clone(),
        readiness: telemetry.readiness.clone(),
        prober,
        suspected: planes.wakes.suspects.clone(),
        metrics: telemetry.metrics.clone(),
        own: OwnSockets::of(config),
        own_verdicts: planes.own_verdicts.clone(),
    };
    workers.running.spawn(health.run(workers.stop.subscribe()));
}

/// Probes use the same source addresses as sessions. The incarnation seeds their jitter.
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
