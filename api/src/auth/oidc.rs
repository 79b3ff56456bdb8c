//! Single sign-on with OpenID Connect.

pub(crate) mod bearer;
mod session;
pub(crate) mod sign_in;
