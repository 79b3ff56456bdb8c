//! The API over a real listener, with a plain HTTP client and with the real Kubernetes clients.

mod client_go;
mod client_kube;
mod client_python;
#[path = "rest/cluster.rs"]
mod cluster;
mod kubectl;
mod rest;
