//! Session accounting for every data path: metrics, traffic statistics, closed sessions, watch events, packet traces
//! and the access log.
//!
//! A node has one [`Accounting`]. Each proxy worker counts in its own [`Counters`] and buffers log lines in its own
//! [`Batch`], and flushes both a few times a second. Other data paths, such as kernel forwarding, count their
//! events in an [`ExternalBatch`]. Reporting never waits for I/O.
//!
//! # Code paths
//!
//! Paths that start with `src/` or `bpf/` are in this crate; others start at the root of the repository.
//!
//! ## A packet trace
//!
//! `guideway trace` polls `api/src/resources/packet_traces.rs`, which renews a lease on every node and reads its events
//! (`node/src/rpc/trace.rs`, `src/tracer.rs`). The proxy reports where it counts (`dataplane/src/tcp/stats/trace.rs`,
//! `dataplane/src/udp/stats/trace.rs`). The BPF program samples its counters and the flow before and after a matching packet
//! (`dataplane/forwarding/bpf/trace.h`), and `dataplane/forwarding/src/verdict.rs` derives the event from the difference.
//!
//! ## Traffic statistics
//!
//! Workers count in their own memory, and flush to the node's series and closed-session log four times a second (`src/traffic.rs`).
//! Sessions outside the workers come in through an [`ExternalBatch`]. The API lists the objects from its plan
//! (`model/state/src/inventory.rs`), asks every live node for one page of them, and sums the responses
//! (`api/src/resources/traffic_stats.rs`).

#![forbid(unsafe_code)]

mod access_log;
mod close_reason;
mod connect_failure;
mod counters;
mod drops;
mod external;
mod failure_counters;
pub mod handover;
pub mod measurement;
pub mod metrics;
mod registry;
mod shares;
mod side;
mod tracer;
mod traffic;
mod watch;

pub use crate::access_log::config::{AccessLogConfig, AccessLogLimits, AccessLogSink, AccessLogTarget, ServerNames};
pub use crate::access_log::line::{Closing, Line, TlsInfo};
pub use crate::access_log::{AccessLogError, Batch};
pub use crate::close_reason::CloseReason;
pub use crate::connect_failure::ConnectFailure;
pub use crate::counters::active::{FairShare, NamespaceUsage};
pub use crate::counters::datagrams::{DatagramCounters, UdpCounters};
pub use crate::counters::handshakes::Outcome;
pub use crate::counters::labels::endpoint_labels;
pub use crate::counters::proxy::HeaderKind;
pub use crate::counters::{Counters, EndpointCounters, ListenerCounters, Names};
pub use crate::drops::DropReason;
pub use crate::external::{ExternalBatch, ExternalEvent, ExternalSession, ExternalSessions, IdleSession};
pub use crate::registry::Accounting;
pub use crate::shares::Shares;
pub use crate::side::Side;
pub use crate::tracer::{ActiveTrace, Tracer};
pub use crate::traffic::closed::ClosedRecord;
pub use crate::watch::{SessionEvent, SessionEventBatch, SessionWatch};
