//! Endpoint selection across table changes, pins, affinity and session inspection.

mod affinity;
mod ejection;
mod fixture;
mod inspection;
mod leases;
mod pin_scan;
mod pins;
mod redispatch;
mod stale;
