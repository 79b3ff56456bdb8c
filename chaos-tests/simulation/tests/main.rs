//! Simulated clusters, through the public interface.

mod limits;
mod ownership;
mod rebalance;
mod simulation;
mod sticky;
mod writer;
