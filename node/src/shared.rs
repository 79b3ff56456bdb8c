//! What the lifecycle shares with controllers and RPC handlers.

pub(crate) mod admin_kubeconfig;
pub(crate) mod data_plane;
pub(crate) mod egress;
pub(crate) mod forwarding;
pub mod hooks;
pub(crate) mod node_name;
