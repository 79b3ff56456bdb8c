//! The operating system: clock, signals, logging, limits, routes, other processes and the service manager.

pub(crate) mod channel;
pub(crate) mod clock;
pub(crate) mod egress;
pub(crate) mod file_owner;
pub(crate) mod hook;
pub(crate) mod host_services;
pub(crate) mod logging;
pub(crate) mod notify;
pub(crate) mod old_processes;
pub(crate) mod parent_watch;
pub(crate) mod process;
pub(crate) mod recent_log;
pub(crate) mod routing;
pub(crate) mod sections;
pub(crate) mod signals;
pub(crate) mod timers;
