//! Session close reasons.

pub use guideway_accounting::CloseReason;
