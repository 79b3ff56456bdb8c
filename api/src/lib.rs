//! Guideway's Kubernetes-style REST API, which works with unmodified kubectl and client-go.
//!
//! Start reading at [`router`]; resource requests continue in `server/dispatch.rs`. The API reaches the cluster only
//! through [`ports::Cluster`].
//!
//! # Modules
//!
//! They have no import cycle.
//!
//! | `api` module | job |
//! |---|---|
//! | `ports` | the traits through which the API reaches the cluster; `node` implements them |
//! | `http` | bodies, content negotiation, errors, query parameters and limits |
//! | `catalog` | the served resources and their selectors |
//! | `request`, `context` | a parsed request; the state that all requests share |
//! | `auth`, `audit` | authentication and authorization; the audit log |
//! | `ownership` | field ownership for server-side apply |
//! | `rest` | verbs on stored objects |
//! | `resources` | computed kinds: sessions, nodes, pools, reviews and others |
//! | `openapi`, `ui` | discovery and OpenAPI documents; the dashboard's files |
//! | `server` | listener, TLS and routing |
//!
//! # Code paths
//!
//! Paths that start with `src/` or `bpf/` are in this crate; others start at the root of the repository.
//!
//! ## Change sets, history and rollouts
//!
//! A `ChangeSet` is one command for several objects (`src/resources/change_sets.rs`, ADR 0011).
//!
//! `api` wraps a user's write in `Command::Authored`, and `State::apply` records the objects' previous versions as a revision
//! (`model/state/src/history.rs`). A rollback turns those into ordinary writes in one command (`src/resources/rollbacks.rs`).
//!
//! `model/state/src/serving.rs` decides whether a route serves, for refusals (`src/rest/commit/check.rs`), write warnings
//! (`src/rest/losses.rs`), statistics and metrics.
//! `apply --wait` polls `src/resources/rollouts.rs`, which has each node probe and observe the routes (`node/src/rpc/rollout.rs`). A
//! `Command::Provisional` stores a deadline, at which the leader has the state machine undo it
//! (`model/state/src/state/apply/provisional.rs`). `model/state/src/state/last_good.rs` keeps the last usable version of certificates and
//! CA bundles.
//!
//! ## Single sign-on
//!
//! A bearer JWT selects its OIDCProvider by issuer, and is verified against the node's cached keys (`src/auth/oidc/bearer.rs`,
//! `api/oidc/src/cache.rs`). The dashboard's sign-in keeps its state in a signed transaction in the browser (`src/auth/oidc/sign_in.rs`),
//! and ends in an ApiToken, so cookies, failover and revocation are those of any token (`src/auth/oidc/session.rs`). `guideway login` talks
//! to the provider itself (`node/cli/src/login.rs`), and `node/client/src/token_cache.rs` refreshes its ID token.
#![forbid(unsafe_code)]

mod audit;
mod auth;
mod catalog;
mod context;
mod http;
mod openapi;
mod ownership;
pub mod ports;
mod request;
mod resources;
mod rest;
mod server;
mod ui;

pub use crate::audit::{AuditConfig, AuditError, AuditLog, AuditSink};
pub use crate::context::{MetricsText, Options};
pub use crate::http::body::read_body;
pub use crate::http::limits::Limits;
pub use crate::http::metrics::describe as describe_metrics;
pub use crate::openapi::openapi_documents;
pub use crate::server::listener::{Transport, serve};
pub use crate::server::router::router;
pub use crate::server::tls::{ServerTls, ServerTlsError};
pub use crate::ui::has_dashboard;
