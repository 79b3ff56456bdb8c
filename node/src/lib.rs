//! The `guideway` binary: the wiring of one node.
//!
//! This is the composition root: the only crate that depends on all the others. It starts, connects and stops the
//! components, and leaves their logic to them. The command line and what it shares with the node are crates below it.
#![forbid(unsafe_code)]

pub mod cli;
mod compat;
mod controllers;
mod data_path;
#[cfg(test)]
mod fixture;
pub mod lifecycle;
pub mod parts;
mod rpc;
mod system;
mod telemetry;

#[doc(hidden)]
#[expect(deprecated, reason = "the released path must stay reachable")]
pub use self::compat::node;

/// The command line's client of the REST API.
pub mod client {
    pub use guideway_client::{Access, AccessError, Client, RequestError};
}

/// The TOML configuration file, parsed once into validated types.
pub mod config {
    #[doc(hidden)]
    #[deprecated(note = "use `FieldError`")]
    pub use guideway_config::FieldError as Fault;
    #[doc(hidden)]
    #[deprecated(note = "use `FieldErrors`")]
    pub use guideway_config::FieldErrors as Faults;
    pub use guideway_config::{
        AccessLog, AccessLogTarget, Acme, Audit, AuditTarget, BackupSchedule, BgpDaemon, Config, Data, Dns, Effective,
        Failover, FieldError, FieldErrors, Hooks, LoadError, Log, LogFormat, Raft, Store, Syslog, SyslogCollector,
        SyslogTransport, explain,
    };
}
