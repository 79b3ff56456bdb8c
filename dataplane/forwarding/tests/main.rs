//! The BPF program, run on packet fixtures with `BPF_PROG_TEST_RUN`. Each test has its own network namespaces.
//!
//! Needs root.

mod admission;
mod bans;
mod bed;
mod byte_counts;
mod cluster_limits;
mod cookie_replay;
mod cookies;
mod dirty_slots;
mod fast_path;
mod floods;
mod handshake;
mod idle_close;
mod model;
mod move_counts;
mod namespaces;
mod netlink;
mod packets;
mod port_reuse;
mod races;
mod released;
mod replication;
mod resets;
mod second_chance;
mod selection;
mod sources;
mod traces;
