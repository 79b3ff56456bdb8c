//! The tasks that reconcile this node with the replicated state.

pub(crate) mod acme;
pub(crate) mod backups;
pub(crate) mod bans;
pub(crate) mod binds;
pub(crate) mod change_log;
pub(crate) mod cluster_limits;
pub(crate) mod confirmations;
pub(crate) mod diagnosis;
pub(crate) mod drains;
pub(crate) mod floating;
pub(crate) mod flow_replication;
pub(crate) mod forwarding;
pub(crate) mod health;
pub(crate) mod host_ports;
pub(crate) mod key_rotation;
pub(crate) mod leader;
pub(crate) mod leases;
pub(crate) mod node_name;
pub(crate) mod observer;
pub(crate) mod own_sockets;
pub(crate) mod pins;
pub(crate) mod planner;
pub(crate) mod rebalances;
pub(crate) mod reserved;
pub(crate) mod resolver;
