//! Resources that are computed on request: sessions, nodes, pools, reviews and others.

mod access_reviews;
mod audit_records;
mod certificates;
mod change_sets;
mod closed_sessions;
pub(crate) mod computed;
mod confirmations;
mod create_only;
mod custom_resources;
mod effective_policies;
mod endpoint_health;
mod events;
mod exposed_services;
mod nodes;
mod packet_traces;
mod pins;
mod pools;
mod problems;
mod reviews;
mod revisions;
mod rollbacks;
mod rollouts;
mod sessions;
mod switchovers;
mod traffic_stats;
pub(crate) mod types;
pub(crate) mod workloads;
