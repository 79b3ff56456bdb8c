//! `/metrics` on its own listener.
//!
//! Two tasks run until the stop signal: the HTTP server, and the recorder's upkeep, which keeps histogram samples
//! bounded between scrapes. Aborting them loses only the response in flight.

use std::io;
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::telemetry::metrics::NodeMetrics;

/// How often histogram samples are folded.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Bounds of every `_seconds` histogram: a tenth of a millisecond to a minute.
const SECONDS_BUCKETS: &[f64] = &[
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0,
];

/// Text exposition format of Prometheus.
const CONTENT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Why metrics cannot be recorded or served.
#[derive(Debug, thiserror::Error)]
pub enum ExporterError {
    /// The recorder could not be set up.
    #[error("failed to set up the metrics recorder: {0}")]
    Recorder(#[from] BuildError),
    /// The address cannot be bound.
    #[error("cannot bind metrics.listen {address}: {source}")]
    Bind {
        /// The address.
        address: SocketAddr,
        /// The underlying error.
        source: io::Error,
    },
}

/// The process's recorder, installed at the first call; nodes of one process share it.
pub(crate) fn recorder() -> Result<PrometheusHandle, ExporterError> {
    static RECORDER: OnceLock<PrometheusHandle> = OnceLock::new();
    if let Some(handle) = RECORDER.get() {
        return Ok(handle.clone());
    }
    let handle = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), SECONDS_BUCKETS)?
        .install_recorder()?;
    Ok(RECORDER.get_or_init(|| handle).clone())
}

/// Binds `metrics.listen`.
pub(crate) async fn bind(address: SocketAddr) -> Result<TcpListener, ExporterError> {
    let bound = TcpListener::bind(address).await;
    bound.map_err(|source| ExporterError::Bind { address, source })
}

/// Serves `/metrics` in `tasks`, from when `serving` becomes true until `stop` does.
pub(crate) fn start(
    tasks: &mut JoinSet<()>,
    (listener, mut serving): (TcpListener, watch::Receiver<bool>),
    handle: PrometheusHandle,
    metrics: NodeMetrics,
    stop: watch::Receiver<bool>,
) {
    tasks.spawn(maintain(handle.clone(), stop.clone()));
    let router = Router::new().route("/metrics", get(move || scrape(handle.clone(), metrics.clone())));
    tasks.spawn(async move {
        if serving.wait_for(|serving| *serving).await.is_err() {
            return;
        }
        let server = axum::serve(listener, router).with_graceful_shutdown(stopped(stop));
        if let Err(error) = server.await {
            tracing::error!(%error, "metrics server failed");
        }
    });
}

async fn scrape(handle: PrometheusHandle, metrics: NodeMetrics) -> impl IntoResponse {
    ([(CONTENT_TYPE, CONTENT)], render(&handle, &metrics))
}

/// Renders all metrics in the text exposition format.
pub(crate) fn render(handle: &PrometheusHandle, metrics: &NodeMetrics) -> String {
    let process = metrics.refresh();
    let mut text = handle.render();
    text.push_str(&metrics.collector.render(process));
    text
}

async fn maintain(handle: PrometheusHandle, stop: watch::Receiver<bool>) {
    let mut interval = tokio::time::interval(UPKEEP_INTERVAL);
    let stopped = stopped(stop);
    tokio::pin!(stopped);
    loop {
        tokio::select! {
            _ = interval.tick() => handle.run_upkeep(),
            () = &mut stopped => return,
        }
    }
}

async fn stopped(mut stop: watch::Receiver<bool>) {
    // The channel closes if the node is dropped; stop then too.
    if stop.wait_for(|stop| *stop).await.is_err() {
        tracing::debug!("stopping the metrics server: the node was dropped without a shutdown");
    }
}
