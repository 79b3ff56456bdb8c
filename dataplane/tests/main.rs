//! The data plane with real sockets. Tests that need a process of their own are separate targets; see `Cargo.toml`.

#[path = "bed/bed.rs"]
mod bed;
mod behaviour;
mod guard;
mod proxy;
mod purity;
mod sessions;
mod timeouts;
mod tls;
mod udp;
