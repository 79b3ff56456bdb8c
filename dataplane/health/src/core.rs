//! Probe scheduling and health status. Pure: times and results are passed in.

pub mod agent;
pub mod machine;
pub mod random;
pub mod schedule;
mod slots;
