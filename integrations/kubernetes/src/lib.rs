//! Mirrors Kubernetes clusters into the replicated state, and writes status back.
//!
//! The Raft leader runs one `worker` for each KubernetesSource. Watches fill a `cache`; `selection` derives from it what should be
//! stored; the worker proposes the difference, and `status` computes the patches for Kubernetes. Every pass compares both sides in
//! full, so nothing depends on which events a leader has seen. `remote`, `cache`, `selection`, `reclaim`, `node_ports`, `status` and `report` do no I/O.
//!
//! # Code paths
//!
//! Paths that start with `src/` or `bpf/` are in this crate; others start at the root of the repository.
//!
//! ## Kubernetes sources
//!
//! On the leader, `src/watcher.rs` lists and watches each kind, `src/selection.rs` derives what to store, and the difference is proposed as
//! `Command::Mirror` (`model/state/src/state/apply/mirror.rs`). `src/status.rs` computes the patches that go back (ADR 0030).
#![forbid(unsafe_code)]

mod cache;
mod client;
pub mod kubeconfig;
mod manifest;
mod metrics;
mod node_ports;
mod reclaim;
mod remote;
mod report;
mod selection;
mod status;
mod status_writer;
mod supervisor;
mod watcher;
mod worker;
mod writer;

use futures_util::future::BoxFuture;
use guideway_resources::meta::UnixMillis;
use guideway_resources::sealing::Sealer;
use guideway_state::state::Applied;
use guideway_state::{Command, Outcome};
use tokio::sync::watch;

pub use self::manifest::{manifest, manifest_without_gateway_api};
pub use self::metrics::describe_metrics;
pub use self::supervisor::run;

/// The Guideway cluster, as the mirror needs it.
pub trait Cluster: Send + Sync {
    /// The state that this node has applied.
    fn watch(&self) -> watch::Receiver<Applied>;

    /// The Raft term, while this node leads.
    fn leader_term(&self) -> Option<u64>;

    /// The cluster's time.
    fn time(&self) -> UnixMillis;

    /// Encrypts and decrypts Secrets.
    fn sealer(&self) -> &dyn Sealer;

    /// A state with every acknowledged write; `None` without a quorum.
    fn linearizable(&self) -> BoxFuture<'_, Option<Applied>>;

    /// Commits a command and waits until this node has applied it. After an error it may or may not take effect.
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Outcome, String>>;
}
