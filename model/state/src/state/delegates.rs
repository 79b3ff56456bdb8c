//! The methods of [`State`](super::State) that delegate to its parts, or coordinate several of them.
//!
//! They are outside the parts' modules, so that they cannot reach the parts' private fields.

mod generations;
mod health;
mod names;
mod pools;
