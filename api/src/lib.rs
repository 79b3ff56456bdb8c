//! Guideway's Kubernetes-style REST API, which works with unmodified kubectl and client-go.
//!
//! Start reading at [`router`]; resource requests continue in `server/dispatch.rs`. The API reaches the cluster only
//! through [`ports::Cluster`].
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
