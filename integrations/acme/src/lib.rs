//! Orders and renews certificates by ACME (RFC 8555), and answers its challenges.
//!
//! [`run`] works while its node is the Raft leader. Each step of an order is committed before the ACME server can depend on it,
//! so another leader resumes from the state. A [`Responder`] on every node answers the challenges in that state.
//!
//! # Code paths
//!
//! Paths that start with `src/` or `bpf/` are in this crate; others start at the root of the repository.
//!
//! ## An ACME order
//!
//! On the leader, `src/controller.rs` starts a job for each certificate that is due (`src/schedule.rs`). `src/order.rs` commits the order,
//! its challenges and the certificate as `Command::ReportAcme`, which stores a status and a Secret together
//! (`model/state/src/state/acme.rs`). Every node answers the committed challenges (`node/src/controllers/acme/responder.rs`): on a socket
//! of its own, or on connections that the proxy has peeked at before admission (`dataplane/src/tcp/acme.rs`).

#![forbid(unsafe_code)]

mod account;
mod controller;
mod dns;
mod error;
mod http;
mod issued;
mod order;
mod renewal_info;
mod responder;
mod retry_after;
mod schedule;
mod store;

use futures_util::future::BoxFuture;
use guideway_resources::meta::UnixMillis;
use guideway_resources::resource::AcmeChallenge;
use guideway_resources::sealing::Sealer;
use guideway_state::state::Applied;
use guideway_state::{Command, Outcome};
use tokio::sync::watch;

pub use crate::controller::run;
pub use crate::responder::{Responder, token};
pub use crate::schedule::is_recent;

/// The ACME client's interface to its node.
pub trait Cluster: Send + Sync + 'static {
    /// The state applied on this node.
    fn watch(&self) -> watch::Receiver<Applied>;

    /// The Raft term, if this node is the leader.
    fn leader_term(&self) -> Option<u64>;

    /// The cluster's time.
    fn time(&self) -> UnixMillis;

    /// Encrypts and decrypts Secrets.
    fn sealer(&self) -> &dyn Sealer;

    /// Waits until everything committed so far is applied on this node; `None` without a quorum.
    fn linearizable(&self) -> BoxFuture<'_, Option<Applied>>;

    /// Commits a command, and waits until this node has applied it.
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Outcome, String>>;

    /// Asks every live node whether it answers these challenges.
    fn readiness<'a>(&'a self, challenges: &'a [AcmeChallenge]) -> BoxFuture<'a, Readiness>;

    /// Runs the executable of this name in the node's configuration.
    fn run_hook<'a>(&'a self, name: &'a str, arguments: [&'a str; 3]) -> BoxFuture<'a, Result<(), String>>;
}

/// Whether the live nodes answer some challenges. The texts name the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// All of them do.
    Ready {
        /// A warning that validation requests may not reach them.
        caveat: Option<String>,
    },
    /// One has not responded, or has not seen the challenges yet.
    Pending(String),
    /// One cannot listen on the port.
    Failed(String),
}
