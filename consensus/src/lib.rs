//! The replicated log of a Guideway cluster: openraft on sled, the transport between nodes,
//! membership, liveness and linearizable reads.
//!
//! The state that the log drives is [`guideway_model::State`]; this crate moves commands and
//! snapshots and never looks at what a command means, save for node membership and key rotation. [`Consensus`] is
//! one running node. The wall clock is read in one place, where the leader stamps a proposal.
#![forbid(unsafe_code)]

mod announce;
mod answer;
mod ask;
mod backup;
mod beside;
mod clock;
mod config;
mod consensus;
mod credentials;
mod doubt;
mod engine;
mod errands;
mod finalize;
mod identity;
mod invitation;
mod join;
mod key_rotation;
mod latency;
mod leader;
mod liveness;
mod machine;
mod members;
mod membership;
mod messages;
mod metrics;
mod propose;
mod quorum;
mod raft_clock;
mod raft_types;
mod read;
pub mod readers;
mod recover;
mod renewal;
mod restore;
mod sealing;
mod shown;
mod silence;
mod space;
mod status;
mod stopped;
mod store;
mod supervisor;
mod tasks;
mod timeouts;
mod transport;
mod trust;

pub use crate::ask::AskError;
pub use crate::config::audit::{Ledger, WriteErrand, no_ledger};
pub use crate::config::error::StartError;
pub use crate::consensus::Consensus;
pub use crate::recover::{Loss, LostMember, RecoverError};
pub use backup::{Backup, BackupError, BackupHeader, backup};
pub use beside::{Beside, BesideError};
pub use config::{Config, Entries, Tuning, as_written};
pub use credentials::keyring::Keyring;
pub use credentials::{Credentials, CredentialsError, Names, NodeCertificate};
pub use finalize::{FinalizeError, Finalized};
pub use invitation::InviteError;
pub use join::{Founding, InitError, JoinError, Joining, authority, init, join};
pub use key_rotation::{RotatedKeys, Rotation};
pub use membership::{MembershipError, TransferError};
pub use metrics::describe as describe_metrics;
pub use propose::{Committed, ProposeError};
pub use quorum::Quorum;
pub use read::ReadError;
pub use renewal::RotateError;
pub use restore::{RestoreError, Restoring, restore};
pub use sealing::Sealing;
pub use shown::{ShownIdentity, shown_identity};
pub use status::{Status, StoreHealth};
pub use stopped::Stopped;
