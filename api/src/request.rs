//! A parsed request: its caller, target and response representation.

pub(crate) mod caller;
pub(crate) mod cookie;
pub(crate) mod credential;
pub(crate) mod oidc;
pub(crate) mod selection;
pub(crate) mod service_status;
pub(crate) mod table;
pub(crate) mod target;
pub(crate) mod view;
