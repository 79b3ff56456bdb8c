//! The API with the Kubernetes clients that Cargo cannot install: kubectl, and those for Go and Python.

mod client_go;
mod client_python;
#[path = "rest/cluster.rs"]
mod cluster;
mod kubectl;
