//! The sans-I/O core: it takes values and times, and returns operations and deadlines. It uses no socket, clock or
//! thread.

pub mod acme;
pub mod affinity;
pub mod amplification;
pub mod bucket;
pub mod client_hello;
pub mod client_limits;
pub mod close_reason;
pub mod cluster_limits;
pub mod desired_pins;
pub mod drops;
pub mod ejection;
pub(crate) mod evidence;
pub(crate) mod exchange;
pub mod expiry;
pub mod failure_patterns;
pub mod flow;
pub mod flow_id;
pub mod flow_table;
pub mod gso_batch;
pub(crate) mod handover_schedule;
pub mod http_request;
pub(crate) mod idle_entries;
pub(crate) mod plan_change;
pub mod port_set;
pub mod postgres;
pub mod proxy_protocol;
pub mod quic;
pub mod retry_buffer;
pub mod scheduler;
pub mod selection;
pub mod session;
pub mod slab;
pub mod splicing;
pub mod stale;
pub mod stall;
pub mod time;
pub mod wheel;

pub use self::close_reason::CloseReason;
