//! The verbs on stored objects.

pub(crate) mod apply;
pub(crate) mod commit;
pub(crate) mod decode;
pub(crate) mod delete;
pub(crate) mod dry_run;
pub(crate) mod list;
pub(crate) mod losses;
pub(crate) mod managed_fields;
pub(crate) mod patch;
mod secrets;
pub(crate) mod services;
pub(crate) mod shares;
pub(crate) mod user_events;
pub(crate) mod watch;
pub(crate) mod write;
