//! `/metrics` on its own listener.
//!
//! Two tasks run until the stop signal: the HTTP server, and the recorder's upkeep, which keeps histogram samples
//! bounded between scrapes. Aborting them loses only the response in flight.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use metrics_exporter_prometheus::{BuildError, PrometheusHandle};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use crate::telemetry::metrics::NodeMetrics;
use crate::telemetry::recorder::RecorderHandle;

/// How often histogram samples are folded.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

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

/// Binds `metrics.listen`.
pub(crate) async fn bind(address: SocketAddr) -> Result<TcpListener, ExporterError> {
    let bound = TcpListener::bind(address).await;
    bound.map_err(|source| ExporterError::Bind { address, source })
}

/// Serves `/metrics` in `tasks`, from when `serving` becomes true until `stop` does.
pub(crate) fn start(
    (tasks, runtime): (&mut JoinSet<()>, &Handle),
    (listener, mut serving): (TcpListener, watch::Receiver<bool>),
    handle: RecorderHandle,
    metrics: NodeMetrics,
    stop: watch::Receiver<bool>,
) {
    tasks.spawn_on(maintain(handle.exporter.clone(), stop.clone()), runtime);
    let router = Router::new().route("/metrics", get(move || scrape(handle.clone(), metrics.clone())));
    let serve = async move {
        if serving.wait_for(|serving| *serving).await.is_err() {
            return;
        }
        let server = axum::serve(listener, router).with_graceful_shutdown(stopped(stop));
        if let Err(error) = server.await {
            tracing::error!(%error, "metrics server failed");
        }
    };
    tasks.spawn_on(serve, runtime);
}

/// Renders one page at a time, which bounds the CPU time and memory that scrapes take.
async fn scrape(handle: RecorderHandle, metrics: NodeMetrics) -> Result<impl IntoResponse, StatusCode> {
    static RENDERING: Semaphore = Semaphore::const_new(1);
    let permit = RENDERING.acquire().await;
    let page = tokio::task::spawn_blocking(move || {
        let _held = permit;
        render(&handle, &metrics)
    });
    let page = page.await.map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)?;
    Ok(([(CONTENT_TYPE, CONTENT)], page))
}

/// Renders all metrics in the text exposition format.
pub(crate) fn render(handle: &RecorderHandle, metrics: &NodeMetrics) -> String {
    let process = metrics.refresh();
    let mut text = handle.exporter.render();
    handle.objects.render(&mut text);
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
