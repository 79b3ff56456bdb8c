//! Guideway's REST API: Kubernetes-shaped, so that kubectl and client-go drive it unchanged.
//!
//! Start reading at [`router`]; a request on a resource goes on in `request.rs`. The cluster is seen only through
//! [`ports::Cluster`], in the model's words.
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

pub use crate::audit::{AuditConfig, AuditError, AuditLog};
pub use crate::context::{MetricsText, Options};
pub use crate::http::body::read_body;
pub use crate::http::limits::Limits;
pub use crate::http::metrics::describe as describe_metrics;
pub use crate::openapi::openapi_documents;
pub use crate::server::listener::{Transport, serve};
pub use crate::server::router::router;
pub use crate::server::tls::{ServerTls, ServerTlsError};
pub use crate::ui::has_dashboard;
