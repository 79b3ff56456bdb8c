//! Weighted Maglev hashing: the table that chooses an endpoint, and the keyed hash that finds the row.
//!
//! A [`Table`] is a pure function of its size, the cluster's [`Seed`] and the weighted targets, so every node computes
//! the same rows. [`flatten`] combines backendRef and endpoint weights; [`disruption`] measures how many rows a change
//! moves.
//!
//! Based on Eisenbud et al., "Maglev: A Fast and Reliable Software Network Load Balancer", NSDI 2016, section 3.4.
//! Unlike in the paper, targets have weights, each target's row count is fixed in advance to within one row of its
//! share, and the permutations are not stored.
//!
//! No I/O, no clock, no floats, no randomness; `testdata/vectors.py` is an independent implementation.
#![forbid(unsafe_code)]

mod disruption;
mod flatten;
mod hash;
mod size;
mod table;
mod target;

pub use disruption::{Disruption, SizesDiffer, disruption};
pub use flatten::flatten;
pub use hash::{Seed, hash};
pub use size::{TableSize, TableSizeError};
pub use table::{BuildError, Candidates, Table};
pub use target::{Target, Weighted};
