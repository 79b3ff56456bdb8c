//! Simulated clusters, through the public interface.

mod simulation;
mod sticky;
