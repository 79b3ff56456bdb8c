//! Scenario and property tests of `State::apply`.

mod addresses;
mod bans;
mod cluster_limits;
mod drains;
mod extended_checks;
mod findings;
mod health;
mod holds;
mod invariants;
mod isolation;
mod last_good;
mod levels;
mod members;
mod merged;
mod mirror;
mod names;
mod objects;
mod oracle;
mod phases;
mod port_ranges;
mod ramp;
mod sealing;
mod snapshots;
mod status;
pub(crate) mod strategies;
mod tenancy;
mod together;
