//! Cluster identities: the CA, node and user certificates, and tokens.
//!
//! This crate uses no sockets, files or clock, and uses randomness only for keys, nonces, serial numbers and tokens.
//! Identities are parsed from certificates only here, so that the peer transport and the API agree. The replicated
//! state decides whether an identity is still authorized.
#![forbid(unsafe_code)]

mod api_token;
mod authority;
mod cookie_key;
mod der;
mod digest;
mod heartbeat_secret;
mod join_token;
mod joiner;
mod key;
mod kubeconfig;
mod peer;
mod read;
mod sealing;
mod user;
mod validity;

pub use api_token::ApiToken;
pub use authority::{Authority, AuthorityError, NodeSubject, UserSubject, verify_issued};
pub use cookie_key::CookieKey;
pub use digest::{Digest, DigestError};
pub use join_token::{JoinToken, TokenError};
pub use joiner::{Joiner, parse_joiner};
pub use key::{Key, KeyError};
pub use kubeconfig::{KubeconfigServer, has_authority, kubeconfig, with_credentials};
pub use peer::{PeerIdentity, parse_peer};
pub use read::{CertificateError, CertificateSummary, certificates, fingerprint, summary};
pub use sealing::{OpenError, SealError, SealingKeyId, SealingKeys, SealingKeysError};
pub use user::{MASTERS, UserIdentity, parse_user};
pub use validity::{BACKDATED, Validity};
