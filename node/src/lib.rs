//! The `guideway` binary: the wiring of one node.
//!
//! This is the composition root: the only crate that depends on all the others. It starts, connects and stops the
//! components, and leaves their logic to them. The command line and what it shares with the node are crates below it.
//!
//! # Modules
//!
//! They have no import cycle.
//!
//! | `node` module | job |
//! |---|---|
//! | `cli` | the entry point |
//! | `lifecycle` | startup and shutdown order; in-place upgrades |
//! | `controllers` | tasks that reconcile this node with the replicated state |
//! | `rpc` | peer requests for unreplicated data: sessions, probes and user Events |
//! | `data_path` | the handle through which controllers and RPC handlers reach the proxy and kernel forwarding |
//! | `parts` | fault-injection hooks |
//! | `system`, `telemetry` | logging, limits and hooks; metrics, readiness, syslog and reports |
//!
//! # Code paths
//!
//! Paths that start with `src/` or `bpf/` are in this crate; others start at the root of the repository.
//!
//! ## Bans
//!
//! Bans bypass the plan. When one changes or expires, `src/controllers/bans.rs` compiles a `BanTable` (`model/plan/src/ban.rs`) and hands
//! it to the proxy, which reads it at admission, and to the forwarder, which writes the difference to an LPM trie
//! (`dataplane/forwarding/src/kernel/bans.rs`, `dataplane/forwarding/bpf/bans.h`). The same controller closes sessions and, on the leader,
//! deletes expired Bans. `model/state/src/state/bans.rs` has the limits.
//!
//! ## DNS endpoints
//!
//! Each node resolves names (`src/controllers/resolver.rs`), tracks TTLs and missing addresses (`src/controllers/resolver/answers.rs`), and
//! reports differences from the agreed set. `model/state/src/state/names.rs` adds and removes addresses. SRV records use the same votes,
//! under one key per priority, port and weight (`model/resources/src/srv.rs`).
//!
//! ## Diagnosis
//!
//! Workers classify failures when a session or attempt ends, never per packet (`dataplane/src/core/failure_patterns.rs`). Once a second, a
//! detector with hysteresis (`src/controllers/diagnosis/detector.rs`) reads their sums (`dataplane/accounting/src/failure_counters.rs`) and
//! proposes transitions. These become the condition `guideway.dev/Healthy` (`model/status/src/healthy.rs`), with the messages in
//! `model/plan/src/diagnosis/messages.rs`.
//!
//! ## Backups, syslog and support bundles
//!
//! Each node schedules its own backups from the names of its files (`src/controllers/backups.rs`); nothing about them is replicated. The
//! writers of the access log and the audit log copy their lines into bounded queues, and one thread per log sends those to syslog
//! (`src/telemetry/syslog.rs`).
//!
//! `GET /support-bundle` asks every member for its files (`src/rpc/diagnostics.rs`). The CLI adds a list of every resource, removes fields
//! that may hold credentials (`node/cli/src/support_bundle/redaction.rs`), and passes each file through a filter for tokens and keys
//! (`node/cli/src/support_bundle/credentials.rs`). A new field with an inline credential needs a rule there.
//!
//! ## An in-place upgrade
//!
//! `guideway upgrade` asks the node through `control.sock` in the data directory. The node starts the new binary, closes its store
//! (`consensus/src/server/upgrade.rs`), and sends its state over a socket pair; `src/lifecycle/upgrade.rs` has the protocol (ADR 0029).
//! Workers export and import sessions in `dataplane/src/worker/upgrade.rs`, so a new field of a session or flow that must survive needs a
//! place in `dataplane/src/state/upgrade/format.rs`. Other components pass named file descriptors with a payload
//! (`src/system/sections.rs`); so does the forwarder with its flow table (`dataplane/forwarding/src/engine/flow_table/import.rs`).
#![forbid(unsafe_code)]

pub mod cli;
mod controllers;
mod data_path;
#[cfg(test)]
mod fixture;
pub mod lifecycle;
pub mod parts;
mod rpc;
mod system;
mod telemetry;
