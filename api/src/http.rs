//! HTTP building blocks: bodies, content negotiation, errors, query parameters and limits.

pub(crate) mod auth_failure;
pub(crate) mod blocking;
pub(crate) mod body;
pub(crate) mod client_address;
pub(crate) mod clock;
pub(crate) mod connections;
pub(crate) mod document;
pub(crate) mod errors;
pub(crate) mod limits;
pub(crate) mod login_throttle;
pub(crate) mod metrics;
pub(crate) mod names;
pub(crate) mod negotiate;
mod protobuf;
pub(crate) mod query;
pub(crate) mod response;
pub(crate) mod shutdown;
pub(crate) mod status;
pub(crate) mod write_parameters;
