//! Reconcilers for each node's pins, leases and addresses, and for the leader's tasks.
//!
//! They are pure: they take the state, the desired pins and the time, and return commands, which `node` or the
//! simulation proposes.
//!
//! # Code paths
//!
//! Paths that start with `src/` or `bpf/` are in this crate; others start at the root of the repository.
//!
//! ## A rebalance
//!
//! Once a second the leader (`node/src/controllers/rebalances.rs`) collects each node's counts (`node/src/rpc/rebalance.rs`), and the
//! planner (`src/rebalance/planner.rs`) returns a status and each node's closes. The status is committed first, which fences a deposed
//! leader and lets the next one resume. Its steering weights replace the route's own in `model/compiler/src/steering.rs`, so neither data
//! path knows about steering.
#![forbid(unsafe_code)]

pub mod eligibility;
pub mod leader;
pub mod leases;
pub mod pins;
pub mod rebalance;
