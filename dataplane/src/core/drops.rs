//! Datagram drop reasons.

pub use guideway_accounting::DropReason;
