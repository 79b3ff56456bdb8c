//! A change does what it says through every way in, and a bad one is refused or undone.

pub(crate) mod accepted_settings;
pub(crate) mod bad_input;
pub(crate) mod expose;
pub(crate) mod get_delete;
pub(crate) mod history;
pub(crate) mod kubectl;
mod mistakes;
mod omitted_flags;
pub(crate) mod rest_api;
mod routine;
mod safe_changes;
mod service_reports;
mod vanished_clients;
pub(crate) mod wrong_edits;
