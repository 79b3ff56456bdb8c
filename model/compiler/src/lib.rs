//! The plan compiler: turns a [`CompilerView`](view::CompilerView) of the replicated state into a plan, incrementally.
//!
//! Pure and internal. The stable entry points are in `guideway_plan::plan`.
#![forbid(unsafe_code)]

pub mod affected;
mod cache;
pub mod compile;
pub mod desired;
mod draft;
mod flow_quota;
mod group;
mod pool;
pub mod record;
mod rounding;
mod share;
mod steering;
mod tables;
pub mod view;
mod workers;
