//! In-place upgrade: the running node starts another process and hands everything over to it.
//!
//! ```text
//!   old process                             new process
//!   serves                  ── Hello, sections, Offer ─▶  checks configuration and formats, loads the BPF program
//!                           ◀───────── Checked ─────────
//!   closes its store        ──────── StoreClosed ──────▶  opens the store, compiles its plan
//!                           ◀──────── Prepared ─────────
//!   copies buffers          ─────── parts, Copied ─────▶
//!                           ◀───────── Copied ──────────
//!   pauses traffic          ── sections, parts, Frozen ▶  decodes
//!                           ◀────────── Ready ──────────
//!                           ────────── Commit ─────────▶  serves
//!   retires                 ◀───────── Serving ─────────
//! ```
//!
//! Until `Commit` is written, any failure makes the old process kill the new one, resume traffic and reopen its store.
//! Until then it also answers the leader's pings. It keeps the floating addresses until `Serving`, which follows the new
//! process's first heartbeats.
//!
//! Both sides block the main thread, which runs nothing but [`run`](super::run). Every wait of the old process has a
//! timeout, which a busy new process extends unless traffic is paused.
//! The new one waits until the old one answers, kills it or exits.

pub(super) mod old_process;
mod progress;
mod protocol;
pub(super) mod retire;
mod successor;
pub(super) mod take_over;

/// Names of the [sections](crate::system::sections) that the node itself hands over.
pub(super) const API_SOCKET: &str = "api.listen";
pub(super) const METRICS_SOCKET: &str = "metrics.listen";
pub(super) const PEER_SOCKET: &str = "peer.listen";
pub(super) const CONTROL_SOCKET: &str = "control";
const FLOATING_ADDRESSES: &str = "floating-addresses";
pub(super) const FORWARDING: &str = "forwarding";
pub(super) const FORWARDING_LABELS: &str = "forwarding-labels";
pub(super) const PROXIED_CONNECTIONS: &str = "proxied-connections";
pub(super) const FORWARDING_KEYS: &str = "forwarding-keys";
