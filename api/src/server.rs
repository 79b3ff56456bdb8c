//! The HTTP server: listener, TLS and routing.

mod dispatch;
mod health;
pub(crate) mod listener;
pub(crate) mod router;
pub(crate) mod tls;
