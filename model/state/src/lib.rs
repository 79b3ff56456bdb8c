//! The replicated state machine: commands, [`State::apply`](state::State::apply), snapshots, and the queries that take a state.
//!
//! Pure: no I/O, no clock, no randomness, no async. `guideway_model` re-exports the stable items.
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
pub mod naming;
pub mod outcome;
pub mod plan;
pub mod rbac;
pub mod review;
pub mod serving;
pub mod state;
pub mod user_event;
pub mod wire;
