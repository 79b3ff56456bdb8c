//! Startup phase 1: the metrics server, readiness and syslog.

use std::sync::Arc;

use guideway_config::Effective;
use tokio::net::TcpListener;

use super::Startup;
use crate::lifecycle::StartError;
use crate::lifecycle::upgrade::METRICS_SOCKET;
use crate::rpc::diagnostics::Diagnostics;
use crate::system::keepalive;
use crate::telemetry::exporter::{self, ExporterError};
use crate::telemetry::metrics::NodeMetrics;
use crate::telemetry::object_series::ObjectSeries;
use crate::telemetry::readiness::Readiness;
use crate::telemetry::recorder;
use crate::telemetry::syslog::SyslogSinks;

pub(super) struct Telemetry {
    pub(super) metrics: NodeMetrics,
    pub(super) object_series: Arc<ObjectSeries>,
    pub(super) readiness: Readiness,
    /// Renders all metrics in the Prometheus text format.
    pub(super) render: Arc<dyn Fn() -> String + Send + Sync>,
    pub(super) syslog: SyslogSinks,
    pub(super) diagnostics: Diagnostics,
}

pub(super) async fn start(
    startup: &mut Startup<'_>,
    effective: Option<&Effective>,
    inherited: Option<std::net::TcpListener>,
) -> Result<Telemetry, StartError> {
    let recorder = recorder::install().map_err(ExporterError::from)?;
    let metrics = NodeMetrics::register();
    let readiness = Readiness::new(metrics.ready.clone());
    let listener = match inherited {
        Some(listener) => TcpListener::from_std(listener).map_err(StartError::Socket)?,
        None => exporter::bind(startup.config.metrics_listen).await?,
    };
    keepalive::enable(&listener).map_err(StartError::Socket)?;
    startup.keep_for_upgrade(METRICS_SOCKET, &listener)?;
    exporter::start(
        (&mut startup.servers.running, &startup.requests),
        (listener, startup.serving.subscribe()),
        recorder.clone(),
        metrics.clone(),
        startup.servers.stop.subscribe(),
    );
    let (rendered, object_series) = (metrics.clone(), Arc::clone(&recorder.objects));
    let render: Arc<dyn Fn() -> String + Send + Sync> = Arc::new(move || exporter::render(&recorder, &rendered));
    let effective = effective.map(Effective::to_string);
    Ok(Telemetry {
        metrics,
        object_series,
        readiness,
        syslog: SyslogSinks::start(startup.config)?,
        diagnostics: Diagnostics::new(startup.config, effective.as_deref(), &render),
        render,
    })
}
