//! The operating system: clock, signals, logging, limits and routes.

pub(crate) mod clock;
pub(crate) mod file_owner;
pub(crate) mod logging;
pub(crate) mod parent_watch;
pub(crate) mod process;
pub(crate) mod routing;
pub(crate) mod signals;
