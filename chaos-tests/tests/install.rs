//! Guideway installs from its guides and packages, and runs beside a host's other software.

mod containers;
mod demo_lab;
mod documents;
mod edge;
pub(crate) mod host_problems;
mod package;
mod readiness;
mod readme;
mod sandboxed_operations;
pub(crate) mod shared_host;
mod systemd_unit;
mod three_boxes;
