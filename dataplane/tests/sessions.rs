//! Endpoint selection across table changes, pins, affinity and session inspection.

mod affinity;
mod ejection;
mod inspection;
mod pins;
mod redispatch;
mod scene;
mod stale;
mod walk;
