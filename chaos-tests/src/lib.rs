//! The end-to-end test harness: clusters of real `guideway` processes, real clients and real servers.
//!
//! A test starts a [`Cluster`] of [`member::Member`]s, drives it as a user would (REST, `kubectl`, TCP clients,
//! signals) and waits for states with [`wait::until`]. Nothing here reaches into the product's crates, so a test can
//! only see what a user can see.
//!
//! Each cluster lives on loopback addresses of its own ([`Addresses`]), or in network namespaces of its own
//! ([`Cluster::start_in_boxes`]), so tests run side by side.
#![forbid(unsafe_code)]

pub mod addresses;
pub mod api;
pub mod backlog;
pub mod binary;
pub mod boxes;
pub mod bundle;
pub mod certificate;
pub mod chaos;
pub mod closings;
pub mod cluster;
pub mod command_line;
pub mod credentials;
pub mod descriptors;
pub mod etcd;
pub mod guest;
pub mod haproxy;
pub mod hardware;
pub mod healths;
pub mod http;
pub mod in_place;
pub mod kubectl;
pub mod kubernetes;
pub mod lab;
pub mod manifest;
pub mod mariadb;
pub mod member;
pub mod mesh;
pub mod mosquitto;
pub mod named;
pub mod namespace;
pub mod nginx;
pub mod page;
pub mod patroni;
pub mod pebble;
pub mod pgbouncer;
pub mod podman;
pub mod postfix;
pub mod postgres;
pub mod process;
pub mod program;
pub mod random;
pub mod redis;
pub mod released;
pub mod repository;
pub mod rsyslog;
pub mod samples;
pub mod scenario;
pub mod tls_client;
pub mod tls_server;
pub mod tmpfs;
pub mod trouble;
pub mod unit;
pub mod unprivileged;
pub mod upgrade;
pub mod visits;
pub mod wait;
pub mod workload;

pub use addresses::Addresses;
pub use api::Api;
pub use cluster::Cluster;
pub use workload::endpoint::{Endpoint, EndpointProcess};
