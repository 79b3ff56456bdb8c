//! The tests of this crate that `make test` runs: they need neither root nor a system package. `../main.rs` has the others.

mod architecture;
mod house;
mod licenses;
mod released_data;
mod released_history;
mod released_interfaces;
mod released_logs;
mod released_services;
mod released_upgrade_protocol;
mod same_endpoint;
