//! The layer-4 relay: accepts sessions on the sockets of a [`Plan`](guideway_plan::Plan), chooses an endpoint for
//! each, and carries bytes both ways until both sides have ended.
//!
//! [`core`] is pure: session machine, selection, timer wheel and slab, with no socket, clock or thread in it.
//! Everything else is a thin shell around it: one OS thread per core, each with its own listening sockets, driver,
//! timers and sessions, and one control thread that binds sockets and watches the workers' heartbeats.
//!
//! UDP flows live in the same threads: [`core::flow`] is their machine.

mod admission;
pub mod config;
mod control;
pub mod core;
mod io;
mod listener;
mod pages;
mod state;
mod tcp;
mod telemetry;
mod tls;
mod udp;
mod worker;

pub use crate::control::plane;

pub use crate::telemetry::metrics;

pub use crate::io::memory;

pub use crate::io::host;

pub use crate::config::error::StartError;
pub use crate::config::{AccessLogConfig, AccessLogSink, AccessLogTarget, Config, Driver};
#[doc(hidden)]
#[deprecated(note = "use `DataPlaneStats`")]
pub use crate::control::plane::DataPlaneStats as Figures;
pub use crate::control::plane::{Answer, DataPlane, DataPlaneStats, Observer, ShutdownReport};
pub use crate::control::plane::{ClusterLimits, ExternalReporter};
pub use crate::core::close_reason::CloseReason;
pub use crate::io::driver::Running;
pub use crate::state::acme::{AcmeChallenges, AcmeResponder};
pub use crate::state::descriptors::open_descriptors;
pub use crate::state::flows::replicas::FlowReplicas;
pub use crate::state::flows::replicas::stream::{ReplicationBatch, ReplicationCursor};

#[doc(hidden)]
#[deprecated(note = "use `SessionEventBatch`")]
pub use guideway_accounting::SessionEventBatch as Watched;
pub use guideway_accounting::{
    ExternalEvent, ExternalSession, ExternalSessions, SessionEvent, SessionEventBatch, SessionWatch, Tracer,
};
