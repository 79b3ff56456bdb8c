//! The replicated state machine: commands, [`State::apply`](state::State::apply), snapshots, and the queries that take a state.
//!
//! Pure: no I/O, no clock, no randomness, no async.
//!
//! # Code paths
//!
//! Paths that start with `src/` or `bpf/` are in this crate; others start at the root of the repository.
//!
//! ## Tenant limits
//!
//! Writes are checked against ExposurePolicies and quotas in `src/state/exposure.rs` and `src/state/quotas.rs`, and allocation in
//! `src/state/addresses/isolation.rs`. `model/status/src/exposure.rs` filters endpoints before they reach a pool or a health check, and
//! `model/compiler/src/flow_quota.rs` turns a flow quota into per-listener limits, so no data path knows about namespace quotas. Each node
//! keeps tenants off its own addresses (`node/src/data_path/own_addresses.rs`). A bounded resource that namespaces share is divided with
//! `model/plan/src/fair.rs`, and needs a row in `docs/tasks/tenancy.md`.
#![forbid(unsafe_code)]

pub mod admin_request;
pub mod built_in_roles;
pub mod cluster_keys;
pub mod command;
#[cfg(test)]
mod fixture;
pub mod history;
pub mod impact;
pub mod inventory;
pub mod level_changes;
pub mod naming;
pub mod outcome;
pub mod plan;
pub mod problems;
pub mod rbac;
pub mod review;
pub mod serving;
pub mod state;
pub mod user_event;
pub mod wire;

pub use crate::command::{Command, Proposal};
pub use crate::outcome::{Outcome, Refusal};
pub use crate::state::State;
