//! Tests the condition type, status and reason for each documented misconfiguration.

mod bindings;
mod conflicts;
mod gateways;
mod grants;
mod listener_sets;
mod merged;
mod others;
mod overlap;
mod policies;
mod routes;
mod tls;
mod wording;
