//! One node's part of a support bundle.
//!
//! The files are collected concurrently and each has a timeout, so a hung disk or driver costs only its own file.

mod logs;
mod network;

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use guideway_api::AuditLog;
use guideway_api::ports::{DiagnosticFiles, NodeDiagnostics};
use guideway_config::{AccessLogTarget, Config};
use guideway_consensus::Consensus;
use guideway_host_check::Report;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::{RpcRequest, RpcResponse, encode};
use crate::system::recent_log;

/// Timeout of each file.
const FILE_TIMEOUT: Duration = Duration::from_secs(25);

/// Timeout of the request to a live node.
const LIVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout of the request to a node that is not live. It is asked too, because without a quorum liveness is stale.
const NOT_LIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Blocking threads in use, including those that have timed out. Further files wait for one.
const MAX_THREADS: usize = 8;

/// Longer files are truncated, so that the response fits a peer RPC.
const MAX_FILE_BYTES: usize = 8 << 20;

/// Collects this node's files.
#[derive(Clone)]
pub(crate) struct Diagnostics {
    config: Arc<Config>,
    effective_config: Option<Arc<str>>,
    /// Weak, because the metrics refer to consensus, which owns the RPC server.
    metrics: Weak<dyn Fn() -> String + Send + Sync>,
    threads: Arc<Semaphore>,
}

impl Diagnostics {
    pub(crate) fn new(
        config: &Config,
        effective_config: Option<&str>,
        metrics: &Arc<dyn Fn() -> String + Send + Sync>,
    ) -> Diagnostics {
        Diagnostics {
            config: Arc::new(config.clone()),
            effective_config: effective_config.map(Arc::from),
            metrics: Arc::downgrade(metrics),
            threads: Arc::new(Semaphore::new(MAX_THREADS)),
        }
    }

    /// `audit` is `None` while the node is starting.
    pub(super) async fn collect(&self, audit: Option<AuditLog>) -> DiagnosticFiles {
        let (config, runtime, metrics) = (self.config.clone(), Handle::current(), self.metrics.upgrade());
        let check_host = move || Ok(runtime.block_on(Report::of(&config)).text());
        let metrics = move || {
            metrics
                .map(|render| render())
                .ok_or_else(|| io::Error::other("the node is stopping"))
        };
        let mut sources = vec![
            ("process.log", self.blocking(|| Ok(recent_log::text()))),
            ("metrics.txt", self.blocking(metrics)),
            ("check-host.txt", self.blocking(check_host)),
            ("audit.log", self.blocking(move || logs::audit(audit.as_ref()))),
            ("network/interfaces.txt", self.blocking(network::interfaces)),
            ("network/kernel.txt", self.blocking(|| Ok(network::kernel_files()))),
        ];
        if let Some(text) = self.effective_config.clone() {
            sources.push(("config.toml", async move { Ok(text.to_string()) }.boxed()));
        }
        if let AccessLogTarget::File(path) = self.config.access_log.target.clone() {
            sources.push(("access.log", self.blocking(move || logs::tail(&path))));
        }
        sources.extend(network::COMMANDS.map(|(name, command)| (name, network::run(command).boxed())));
        let (names, sources): (Vec<_>, Vec<_>) = sources.into_iter().unzip();
        let results: Vec<_> = sources.into_iter().map(within_timeout).collect();
        let mut found = DiagnosticFiles::default();
        for (name, result) in names.into_iter().zip(join_all(results).await) {
            match result {
                Ok(text) => found.files.insert(name.to_owned(), truncated(text, MAX_FILE_BYTES)),
                Err(error) => found.missing.insert(name.to_owned(), error.to_string()),
            };
        }
        found
    }

    fn blocking(
        &self,
        work: impl FnOnce() -> io::Result<String> + Send + 'static,
    ) -> BoxFuture<'static, io::Result<String>> {
        let threads = self.threads.clone();
        async move {
            let permit = threads.acquire_owned().await;
            let done = tokio::task::spawn_blocking(move || {
                let _held = permit;
                work()
            });
            done.await?
        }
        .boxed()
    }
}

/// Asks every member for its files.
pub(crate) async fn of_all_nodes(consensus: &Consensus) -> Vec<NodeDiagnostics> {
    let state = consensus.state();
    let mut requests = Vec::new();
    for (node, record) in state.nodes() {
        let name = record.facts.name.clone();
        let timeout = if record.live { LIVE_TIMEOUT } else { NOT_LIVE_TIMEOUT };
        requests.push(async move {
            let response = consensus
                .call_peer(node, encode(&RpcRequest::Diagnostics), timeout)
                .await;
            let (contents, error) = match response.map(|bytes| serde_json::from_slice(&bytes)) {
                Ok(Ok(RpcResponse::Diagnostics(contents))) => (contents, None),
                Ok(_) => (
                    DiagnosticFiles::default(),
                    Some("it runs a version without support bundles".to_owned()),
                ),
                Err(error) => (DiagnosticFiles::default(), Some(error.to_string())),
            };
            NodeDiagnostics { name, contents, error }
        });
    }
    join_all(requests).await
}

async fn within_timeout(source: BoxFuture<'static, io::Result<String>>) -> io::Result<String> {
    tokio::time::timeout(FILE_TIMEOUT, source).await?
}

/// Cuts a text after its last whole line within `max_bytes`, and says so.
fn truncated(mut text: String, max_bytes: usize) -> String {
    if text.len() > max_bytes {
        let newline = text.as_bytes()[..max_bytes].iter().rposition(|byte| *byte == b'\n');
        text.truncate(newline.map_or(0, |newline| newline + 1));
        text += "# truncated\n";
    }
    text
}
