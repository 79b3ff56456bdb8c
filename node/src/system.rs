//! The operating system: logging, limits, routes, other processes and the service manager. What the CLI needs too is in
//! `guideway_system`.

pub(crate) mod hook;
pub(crate) mod host_services;
pub(crate) mod keepalive;
pub(crate) mod logging;
pub(crate) mod notify;
pub(crate) mod old_processes;
pub(crate) mod process;
pub(crate) mod recent_log;
pub(crate) mod request_runtime;
pub(crate) mod routing;
pub(crate) mod sections;
pub(crate) mod timers;
