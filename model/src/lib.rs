//! The replicated state of a Guideway cluster: resource types, the transition function
//! [`State::apply`], and [`plan::compile`], which turns state into what a data plane needs.
//!
//! Pure: no I/O, no clock, no randomness, no async. The same commands give byte-equal state and
//! byte-equal plans on every node.
#![forbid(unsafe_code)]

pub mod admin_request;
pub mod certificate;
pub mod cluster_keys;
pub mod command;
mod decode;
pub mod diagnosis;
pub mod digest;
pub mod duration;
pub mod fields;
#[cfg(test)]
mod fixture;
pub mod floating;
pub mod flow;
mod format;
pub mod health;
pub mod history;
pub mod impact;
pub mod kind;
pub mod meta;
pub mod mirror;
pub mod naming;
pub mod node;
mod node_names;
pub mod object;
pub mod outcome;
pub mod pin;
pub mod plan;
pub mod rbac;
pub mod resource;
pub mod review;
pub mod schema;
pub mod sealing;
pub mod session;
pub mod state;
pub mod status;
pub mod traffic;
pub mod user_event;
mod validation;
pub mod wire;

#[doc(hidden)]
pub use self::admin_request as errand;

#[doc(hidden)]
pub use self::user_event as deed;

#[doc(hidden)]
pub use self::rbac as authority;

pub use crate::command::{Command, Proposal};
pub use crate::kind::Kind;
pub use crate::node::{Incarnation, NodeId};
pub use crate::object::{Object, ObjectKey};
pub use crate::outcome::{Outcome, Refusal};
pub use crate::plan::Plan;
pub use crate::state::State;
