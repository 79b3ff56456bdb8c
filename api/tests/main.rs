//! The API over a real listener, with a plain HTTP client and with the Kubernetes client for Rust.

mod client_kube;
#[path = "rest/cluster.rs"]
mod cluster;
mod rest;
