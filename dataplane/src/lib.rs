//! The layer-4 relay: accepts sessions on the sockets of a [`Plan`](guideway_plan::Plan), chooses an endpoint for
//! each, and carries bytes both ways until both sides have ended.
//!
//! [`core`] is pure: session machine, selection, timer wheel and slab, with no socket, clock or thread in it.
//! Everything else is a thin shell around it: one OS thread per core, each with its own listening sockets, driver,
//! timers and sessions, and one control thread that binds sockets and watches the workers' heartbeats.
//!
//! UDP flows live in the same threads: [`core::flow`] is their machine.
//!
//! # Modules
//!
//! They have no import cycle.
//!
//! | `dataplane` module | job |
//! |---|---|
//! | `pages` | the slab's allocator |
//! | `core` | pure state machines and parsers: sessions, flows, endpoint selection, ClientHello, QUIC, PROXY protocol |
//! | `config` | startup configuration |
//! | `io` | system calls, sockets, epoll and io_uring |
//! | `admission` | ACLs, connection limits and rate limits |
//! | `tls` | TLS termination and re-encryption |
//! | `telemetry` | node-wide metrics and passive health checks |
//! | `state` | state shared by the workers and the control thread |
//! | `listener` | per-worker listener state |
//! | `tcp`, `udp` | one worker's connections and flows |
//! | `worker` | the event loop; owns the epoll instance, the clock and the ring |
//! | `control` | the control thread: binds sockets, hands out plans and watches the workers |
//!
//! # Code paths
//!
//! Paths that start with `src/` or `bpf/` are in this crate; others start at the root of the repository.
//!
//! ## A TCP connection
//!
//! Pools with another algorithm, standby endpoints or an affinity group branch off in `src/listener/balancing.rs`; their model is
//! `model/plan/src/plan/pool/balancing.rs`. An endpoint's quorum turns the others into standby endpoints
//! (`model/compiler/src/share/quorum.rs`).
//!
//! A session is a sans-I/O state machine (`src/core/session.rs`): it requests operations, and a driver executes them. A busy worker uses
//! io_uring to accept, connect and relay small messages, and returns a session to epoll for anything else (`src/tcp/uring.rs`, ADRs 0005
//! and 0017).
//!
//! An inbound PROXY header is read first (`src/tcp/proxy_inbound.rs`), and an outbound one is sent once the endpoint accepts
//! (`src/tcp/proxy_outbound.rs`); the codec is in `src/core/proxy_protocol/`. On a TLS port the ClientHello's SNI selects listener and
//! route (`src/tcp/preread.rs`); the connection is then passed through or terminated (`src/tls/`). A port that terminates TLS passes each
//! new connection to the worker with the fewest (`src/tcp/acceptor/balance.rs`). `docs/development/data-plane.md` has the reasons for the data plane's
//! system calls and buffers.
//!
//! ## A UDP datagram
//!
//! Receive a batch → look up the flow by client and listener (`src/core/flow_table.rs`) → send in batches. A new flow selects its endpoint
//! like a connection and gets its own socket. Datagrams that an endpoint refuses before its first reply are retried on the next
//! (`src/udp/retry.rs`). A datagram that reaches the wrong worker is handed over through a bounded queue (`src/state/flows/`). I/O uses the
//! worker's io_uring where available (`src/udp/driver.rs`), and system calls otherwise.
//!
//! Workers publish their flows in a node-wide table (`src/state/flows/replicas.rs`), which `node/src/controllers/flow_replication.rs`
//! pushes to the peers. A new flow follows a peer's record before pins and tables (`src/udp/replication.rs`).
//!
//! ## A QUIC datagram
//!
//! A QUIC port is a `ListenerService::Tls` on a UDP socket. A datagram whose connection ID its flow knows takes the path above. Any other
//! goes by the rules in `src/udp/quic.rs`: to the endpoint that has its ID in the replicated table, or by the server name in its Initial
//! packets, which `src/core/quic/` decrypts and reassembles.
//!
//! With NAT, the worker keeps the session and its socket, and adds a flow in the kernel (`src/udp/quic/kernel_handover.rs`,
//! `dataplane/forwarding/src/engine/flow_table/quic.rs`). The program forwards the connection IDs that the worker has listed, and passes
//! other datagrams up (`dataplane/forwarding/bpf/quic.h`). The list is local, so after a failover or an upgrade the next datagram reaches
//! the proxy, which binds the flow's source.
//!
//! ## Port ranges
//!
//! `model/state/src/state/port_ranges.rs` decides which ranges are in force. Claims, plans and bind reports have one entry per range, under
//! its first port. Only the data plane expands it, into a socket group per port (`src/control/port_ranges.rs`).
//!
//! ## Cluster-wide limits
//!
//! The proxy admits within its share of a limit, and a session beyond it waits before it connects (`src/state/limits/cluster.rs`). A pure
//! coordinator moves the shares (`src/core/cluster_limits.rs`), and `node/src/controllers/cluster_limits.rs` carries its reports, which
//! also hold the counts for least connections. The BPF program counts replicas like its own flows (`dataplane/forwarding/bpf/admission.h`,
//! `dataplane/forwarding/src/cluster_limits.rs`, ADR 0035).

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
pub use crate::config::{AccessLogConfig, AccessLogLimits, AccessLogSink, AccessLogTarget, Config, Driver};
pub use crate::control::plane::{Answer, DataPlane, DataPlaneStats, Observer, ShutdownReport};
pub use crate::control::plane::{ClusterLimits, ExternalReporter, LeaseTable};
pub use crate::core::close_reason::CloseReason;
pub use crate::io::driver::Running;
pub use crate::io::port_probe::{PortProbe, PortState};
pub use crate::state::acme::{AcmeChallenges, AcmeResponder};
pub use crate::state::descriptors::open_descriptors;
pub use crate::state::flows::replicas::FlowReplicas;
pub use crate::state::flows::replicas::stream::{ReplicationBatch, ReplicationCursor};
pub use crate::telemetry::ejections::flows::FlowOutcome;
pub use crate::udp::probe::DatagramProbe;
pub use guideway_accounting::ServerNames;

pub use guideway_accounting::{ExternalSessions, IdleSession, SessionEvent, SessionEventBatch, SessionWatch, Tracer};
