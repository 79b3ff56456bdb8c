//! The invariants of a run, one per module.

pub mod agreement;
pub mod arrivals;
pub mod bounds;
pub mod flows;
pub(super) mod forwarded;
pub mod objects;
pub(super) mod owners;
pub mod reasons;
pub mod sessions;
pub mod state;
pub mod writes;
