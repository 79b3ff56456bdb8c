//! The leader's tasks: skipping stalled nodes at the generation barrier, and proposing expiry.

mod progress;
mod term;

pub use term::{Term, expiry};
