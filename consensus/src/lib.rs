//! The replicated log of a Guideway cluster: openraft on sled, the transport between nodes,
//! membership, liveness and linearizable reads.
//!
//! The log drives [`guideway_state::State`]. This crate replicates commands and snapshots without interpreting them,
//! except for membership and key rotation. [`Consensus`] is one running node. The leader stamps proposals with the
//! median of the members' clocks (`src/raft/time.rs`).
//!
//! # Modules
//!
//! They have no import cycle.
//!
//! | `consensus` module | job |
//! |---|---|
//! | `config`, `runtime` | startup configuration; clocks, tasks, metrics and openraft's types |
//! | `identity` | a node's keys and certificates on disk |
//! | `store` | the Raft log, vote and snapshots on disk |
//! | `transport` | peer RPC: HTTP/2 over mutual TLS |
//! | `raft` | proposals, reads, leadership transfer and the state machine |
//! | `membership` | join, removal, finalization and key rotation |
//! | `backup` | backup, restore, recovery, and the migration of a cluster that is too old to be served |
//! | `server` | one running member: its components, peer request handler and admin requests |
//!
//! # Code paths
//!
//! Paths that start with `src/` or `bpf/` are in this crate; others start at the root of the repository.
//!
//! ## Upgrades
//!
//! `guideway cluster finalize` checks that every member runs the new binary (`src/membership/finalize.rs`), and `Command::Finalize` raises
//! the cluster level (`model/state/src/state/level.rs`). Logs, snapshots, backups and `identity.json` are then written in their new
//! formats, and older peers are refused (`src/transport/level.rs`). Until then, `State::check_level` keeps commands of the new level out of
//! the log. Every node takes a snapshot after a `Finalize`. The leader of a cluster below the level of the last release saves a backup
//! and finalizes by itself (`src/backup/migration.rs`).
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
pub use crate::config::audit::{AdminAuditSink, WriteAuditRecord, no_audit_sink};
pub use crate::config::error::StartError;
pub use crate::config::{Config, Entries, Tuning, as_written};
pub use crate::identity::credentials::keyring::Keyring;
pub use crate::identity::credentials::{Credentials, CredentialsError, Names, NodeCertificate};
pub use crate::identity::encryption::Sealing;
pub use crate::identity::summary::{IdentitySummary, identity_summary};
pub use crate::membership::MembershipError;
pub use crate::membership::finalize::{FinalizeError, FinalizeMode, Finalized};
pub use crate::membership::join::{Founding, InitError, JoinError, Joining, authority, init, join};
pub use crate::membership::key_rotation::{RotatedKeys, Rotation};
pub use crate::membership::renewal::RotateError;
pub use crate::raft::faults::HostFault;
pub use crate::raft::leader_contact::{LeaderContact, Staleness};
pub use crate::raft::leadership::TransferError;
pub use crate::raft::propose::{Committed, ProposeError};
pub use crate::raft::quorum::Quorum;
pub use crate::raft::read::ReadError;
pub use crate::raft::status::{Status, StoreHealth};
pub use crate::runtime::metrics::{QueuedRequest, describe as describe_metrics};
pub use crate::server::Consensus;
pub use crate::server::join_tokens::InviteError;
pub use crate::server::local_client::{LocalClient, LocalClientError};
pub use crate::server::rpc::PeerRpcError;
pub use crate::server::upgrade::Suspended;
