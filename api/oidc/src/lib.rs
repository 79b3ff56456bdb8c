//! An OpenID Connect relying party: discovery, the authorization code, device and refresh grants, verification of ID
//! tokens, and the mapping of their claims to a user. `jsonwebtoken` checks the signatures.
#![forbid(unsafe_code)]

mod cache;
mod claims;
mod error;
mod grants;
mod http;
mod keys;
mod provider;

pub use crate::cache::CachedProvider;
pub use crate::claims::{Claims, Identity, TENANT_GROUP_PREFIX};
pub use crate::error::{IdTokenError, ProviderError};
pub use crate::grants::{Authorization, Client, OFFLINE_ACCESS, Tokens};
pub use crate::provider::Provider;
