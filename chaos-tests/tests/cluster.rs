//! The cluster keeps its data and its traffic through faults of its nodes, disks and clocks.

mod backups;
mod bad_store;
pub(crate) mod disk_faults;
mod disk_full;
mod failed_writes;
mod join_errors;
mod leaderless;
mod lost_quorum;
mod node_names;
mod power_cuts;
mod reads_beside_writes;
mod replacing;
mod reserved_ports;
mod slow_hardware;
mod wrong_clocks;
mod year;
