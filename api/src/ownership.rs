//! Field ownership for server-side apply, which every other write also updates.
//!
//! These are pure functions of the old and new object, the applied configuration and `metadata.managedFields`. They
//! follow Kubernetes (sigs.k8s.io/structured-merge-diff):
//!
//! | step | file |
//! |---|---|
//! | field paths and field sets | `path.rs`, `fields.rs` |
//! | how the arrays and maps of a kind merge | `layout.rs` |
//! | parsing and defaulting the configuration | `config.rs`, `defaults.rs` |
//! | field extraction, diff, merge and prune | `fields_of.rs`, `difference.rs`, `merge.rs`, `prune.rs` |
//! | updating `managedFields` | `managers.rs`, `apply.rs` |

mod apply;
mod config;
mod conflict;
mod defaults;
mod difference;
mod fields;
mod fields_of;
mod layout;
mod managers;
mod merge;
mod path;
mod prune;

pub(crate) use self::apply::{Apply, Takeover, apply};
pub(crate) use self::config::Config;
pub(crate) use self::conflict::Conflict;
pub(crate) use self::defaults::keep_equivalent_values;
pub(crate) use self::layout::Layout;
pub(crate) use self::managers::{Manager, Managers, TooLarge};

#[cfg(test)]
mod tests;
