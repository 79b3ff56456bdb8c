//! Simulated clusters, through the public interface.

mod limits;
mod ownership;
mod simulation;
mod sticky;
