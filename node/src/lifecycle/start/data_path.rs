//! Startup phase 3: the proxy and kernel forwarding, both still without a plan.

use std::sync::{Arc, Mutex};

use guideway_config::{AccessLogTarget, Config};
use guideway_consensus::Consensus;
use guideway_dataplane::plane::upgrade::Import;
use guideway_dataplane::{AccessLogSink, DataPlane};
use guideway_plan::{Incarnation, NodeId};
use tokio::sync::watch;

use super::Startup;
use super::consensus::Member;
use super::telemetry::Telemetry;
use crate::controllers::health::OwnVerdicts;
use crate::controllers::host_ports::HostPorts;
use crate::controllers::observer::{WakeUps, Wakes};
use crate::controllers::pins::{PinPublisher, Pinned};
use crate::controllers::reserved::ListenerFilter;
use crate::controllers::{bans, forwarding};
use crate::data_path::DataPath;
use crate::data_path::forwarding::Forwarding;
use crate::lifecycle::StartError;
use crate::lifecycle::upgrade::take_over::Predecessor;
use crate::lifecycle::upgrade::{FORWARDING, FORWARDING_KEYS};
use crate::parts::Parts;
use crate::rpc::Phase;
use crate::telemetry::server_names::ServerNames;

pub(super) struct Planes {
    pub(super) data_plane: Arc<DataPlane>,
    pub(super) data_path: DataPath,
    pub(super) pins: PinPublisher,
    pub(super) filter: Arc<ListenerFilter>,
    pub(super) wakes: Wakes,
    pub(super) own_verdicts: watch::Sender<OwnVerdicts>,
}

/// In an upgrade the proxy starts on standby, and the returned [`Import`] takes the old process's sessions.
pub(super) fn start(
    startup: &Startup<'_>,
    telemetry: &Telemetry,
    member: &Member,
    predecessor: Option<&mut Predecessor<'_>>,
) -> Result<(Planes, Option<Import>), StartError> {
    let (config, parts, consensus) = (startup.config, &startup.parts, &member.consensus);
    let host_ports = Arc::new(Mutex::new(HostPorts::load(&config.data_dir)));
    let (observer, wakes) = WakeUps::new(consensus.watch(), Arc::clone(&host_ports));
    let mut settings = data_plane_config(config, (consensus.node_id(), startup.incarnation));
    settings.access_log.sink = (telemetry.syslog.access.clone()).map(|sink| -> Arc<dyn AccessLogSink> { sink });
    settings.access_log.servers = Some(Arc::new(ServerNames(consensus.watch())));
    let (data_plane, import) = match predecessor.as_deref().map(Predecessor::clock_origin) {
        Some(origin) => {
            let (data_plane, import) = DataPlane::start_standby(settings, Arc::new(observer), origin)?;
            (data_plane, Some(import))
        }
        None => (DataPlane::start(settings, Arc::new(observer))?, None),
    };
    let data_plane = Arc::new(data_plane);
    let forwarding = start_forwarding(config, (consensus, &data_plane), &**parts, predecessor)?;
    let pins = PinPublisher::new(Arc::new(Pinned {
        data_plane: data_plane.clone(),
        forwarding: forwarding.clone(),
        parts: parts.clone(),
    }));
    let data_path = DataPath::new(
        consensus,
        &config.data_dir,
        member.plan.clone(),
        data_plane.clone(),
        forwarding.clone(),
    );
    // Before the first plan, so that a restart admits no banned client.
    data_path.set_bans(bans::table(&data_path.state(), consensus.agreed_time()));
    startup
        .phase
        .send_replace(Phase::DataPath(member.replica.clone(), data_path.clone()));
    let filter = ListenerFilter::new(
        config,
        consensus.watch(),
        (data_plane.clone(), forwarding),
        host_ports,
        parts.clone(),
    );
    let planes = Planes {
        data_plane,
        data_path,
        pins,
        filter: Arc::new(filter),
        wakes,
        own_verdicts: watch::Sender::default(),
    };
    Ok((planes, import))
}

/// The program is loaded with the first plan. An upgrade usually has loaded it already, and attaches it only after the commit.
fn start_forwarding(
    config: &Config,
    (consensus, data_plane): (&Consensus, &DataPlane),
    parts: &dyn Parts,
    predecessor: Option<&mut Predecessor<'_>>,
) -> Result<Arc<Forwarding>, StartError> {
    let node = consensus.node_id();
    let settings = forwarding::forwarder_config(config, node, parts.replicates_flows());
    let started = Forwarding::start(settings, data_plane).map_err(StartError::Forwarding)?;
    if let Some(predecessor) = predecessor
        && let Some(mut section) = predecessor.sections.take(FORWARDING)
    {
        let taken = started.forwarder.take_over(&section.payload, section.descriptors.pop());
        taken.map_err(StartError::Forwarding)?;
        if let Some(keys) = predecessor.sections.take(FORWARDING_KEYS) {
            started.forwarder.import_keys(&keys.payload);
        }
        if let Some(program) = predecessor.program.take() {
            started.forwarder.set_preloaded(program);
        }
    }
    let state = consensus.state();
    let cluster = forwarding::cluster(&state, node, &guideway_vip::View::default(), &[].into());
    started.forwarder.set_cluster(cluster);
    Ok(started)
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
        max_pipes: (16 * config.data.threads.get()).max(64),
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
            limits: guideway_dataplane::AccessLogLimits {
                max_bytes: config.access_log.max_bytes,
                kept_files: config.access_log.kept_files,
                // The store refuses changes at its mark, and needs room of its own until then.
                reserved_bytes: config.store.free_space_mark.saturating_mul(2),
            },
            open_lines: config.access_log.open_lines,
            sink: None,
            servers: None,
        },
        identity,
        ..guideway_dataplane::Config::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The data plane's tests and examples use its own defaults, so they are representative only if the node's match.
    #[test]
    fn config_defaults_match_data_plane_defaults() {
        let (config, _) = Config::parse("node.toml".as_ref(), "name = \"a\"").expect("valid");
        let own = guideway_dataplane::Config::default();
        let from_keys = guideway_dataplane::Config {
            // The library's access log is off by default.
            access_log: own.access_log.clone(),
            ..data_plane_config(&config, own.identity)
        };
        assert_eq!(format!("{from_keys:#?}"), format!("{own:#?}"));
    }
}
