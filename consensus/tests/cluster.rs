//! Integration tests of the crate's public API.

#[path = "cluster/ask.rs"]
mod ask;
#[path = "cluster/authentication.rs"]
mod authentication;
#[path = "cluster/corruption.rs"]
mod corruption;
#[path = "cluster/crash.rs"]
mod crash;
#[path = "cluster/failover.rs"]
mod failover;
#[path = "cluster/finalize.rs"]
mod finalize;
#[path = "cluster/fixture.rs"]
mod fixture;
#[path = "cluster/membership.rs"]
mod membership;
#[path = "cluster/snapshots.rs"]
mod snapshots;
#[path = "cluster/start.rs"]
mod start;
#[path = "cluster/writes.rs"]
mod writes;
