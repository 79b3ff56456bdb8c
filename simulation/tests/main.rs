//! Simulated clusters, through the public interface.

mod ownership;
mod simulation;
mod sticky;
