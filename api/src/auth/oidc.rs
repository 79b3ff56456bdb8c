//! Single sign-on with OpenID Connect.

pub(crate) mod bearer;
pub(crate) mod revalidation;
mod session;
pub(crate) mod sign_in;
