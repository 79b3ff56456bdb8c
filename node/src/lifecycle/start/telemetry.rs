//! Startup phase 1: the metrics server and readiness.

use std::sync::Arc;

use tokio::net::TcpListener;

use super::Startup;
use crate::lifecycle::StartError;
use crate::lifecycle::upgrade::METRICS_SOCKET;
use crate::telemetry::exporter;
use crate::telemetry::metrics::NodeMetrics;
use crate::telemetry::readiness::Readiness;

pub(super) struct Telemetry {
    pub(super) metrics: NodeMetrics,
    pub(super) readiness: Readiness,
    /// Renders all metrics in the Prometheus text format.
    pub(super) render: Arc<dyn Fn() -> String + Send + Sync>,
}

pub(super) async fn start(
    startup: &mut Startup<'_>,
    inherited: Option<std::net::TcpListener>,
) -> Result<Telemetry, StartError> {
    let recorder = exporter::recorder()?;
    let metrics = NodeMetrics::register();
    let readiness = Readiness::new(metrics.ready.clone());
    let listener = match inherited {
        Some(listener) => TcpListener::from_std(listener).map_err(StartError::Socket)?,
        None => exporter::bind(startup.config.metrics_listen).await?,
    };
    startup.keep_for_upgrade(METRICS_SOCKET, &listener)?;
    exporter::start(
        &mut startup.servers.running,
        (listener, startup.serving.subscribe()),
        recorder.clone(),
        metrics.clone(),
        startup.servers.stop.subscribe(),
    );
    Ok(Telemetry {
        metrics: metrics.clone(),
        readiness,
        render: Arc::new(move || exporter::render(&recorder, &metrics)),
    })
}
