//! The promises of the product, one module each, grouped by subject. They share one binary because each binary costs a link. `quick/`
//! has those that `make test` runs.

mod chaos;
mod cluster;
mod configuration;
mod conformance;
mod dashboard;
mod draining;
mod floating;
mod forwarding;
mod health;
mod import;
mod install;
mod kernels;
mod kubernetes;
mod limits;
mod observability;
mod protocols;
mod routing;
mod scenarios;
mod security;
mod tls;
mod upgrades;
