//! The plan compiler: turns a [`CompilerView`](view::CompilerView) of the replicated state into a plan, incrementally.
//!
//! Pure and internal. The stable entry points are in `guideway_model::plan`.
#![forbid(unsafe_code)]

pub mod compile;
mod draft;
mod group;
mod memory;
mod pool;
pub mod record;
mod share;
mod tables;
pub mod touched;
pub mod view;
pub mod wants;
mod workers;
