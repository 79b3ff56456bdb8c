//! Authentication and authorization.

mod authentication;
pub(crate) mod authorization;
pub(crate) mod login;
pub(crate) mod middleware;
pub(crate) mod oidc;
