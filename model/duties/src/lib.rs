//! Reconcilers for each node's pins and for the leader's tasks.
//!
//! They are pure: they take the state, the desired pins and the time, and return commands, which `node` or the
//! simulation proposes.
#![forbid(unsafe_code)]

pub mod leader;
pub mod pins;
pub mod rebalance;
