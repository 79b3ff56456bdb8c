//! The leader's tasks: skipping stalled nodes at the generation barrier, proposing expiry, and placing floating addresses.

pub mod placement;
mod progress;
mod term;

pub use term::{Term, expiry};
