//! The replicated log of a Guideway cluster: openraft on sled, the transport between nodes,
//! membership, liveness and linearizable reads.
//!
//! The log drives [`guideway_model::State`]. This crate replicates commands and snapshots without interpreting them,
//! except for membership and key rotation. [`Consensus`] is one running node. The wall clock is read in one module,
//! which gives the leader its proposal timestamps.
#![forbid(unsafe_code)]

mod backup;
mod config;
mod identity;
mod membership;
mod raft;
mod runtime;
mod server;
mod store;
mod transport;

pub use crate::server::readers;

pub use crate::backup::offline::Stopped;
pub use crate::backup::recover::{Loss, LostMember, RecoverError};
pub use crate::backup::restore::{RestoreError, Restoring, restore};
pub use crate::backup::{Backup, BackupError, BackupHeader, backup};
pub use crate::config::audit::{Ledger, WriteErrand, no_ledger};
pub use crate::config::error::StartError;
pub use crate::config::{Config, Entries, Tuning, as_written};
pub use crate::identity::credentials::keyring::Keyring;
pub use crate::identity::credentials::{Credentials, CredentialsError, Names, NodeCertificate};
pub use crate::identity::encryption::Sealing;
pub use crate::identity::summary::{ShownIdentity, shown_identity};
pub use crate::membership::MembershipError;
pub use crate::membership::finalize::{FinalizeError, Finalized};
pub use crate::membership::join::{Founding, InitError, JoinError, Joining, authority, init, join};
pub use crate::membership::key_rotation::{RotatedKeys, Rotation};
pub use crate::membership::renewal::RotateError;
pub use crate::raft::leadership::TransferError;
pub use crate::raft::propose::{Committed, ProposeError};
pub use crate::raft::quorum::Quorum;
pub use crate::raft::read::ReadError;
pub use crate::raft::status::{Status, StoreHealth};
pub use crate::runtime::metrics::{QueuedRequest, describe as describe_metrics};
pub use crate::server::Consensus;
pub use crate::server::handover::Suspended;
pub use crate::server::join_tokens::InviteError;
pub use crate::server::local_client::{Beside, BesideError};
pub use crate::server::rpc::AskError;
