//! The interface of a data plane: the [`Plan`] that it serves, and the sessions, pins, health and statistics that it reports.
//!
//! Pure, and independent of the state machine.
#![forbid(unsafe_code)]

pub mod ban;
pub mod change_log;
pub mod diagnosis;
pub mod digest;
mod explanation;
pub mod fair;
pub mod floating;
pub mod flow;
pub mod health;
pub mod lease;
pub mod member;
pub mod node;
pub mod pin;
pub mod plan;
pub mod port_probe;
pub mod rounding;
pub mod session;
pub mod trace;
pub mod traffic;
pub mod values;

pub use self::explanation::Explanation;
pub use crate::node::{Incarnation, NodeId};
pub use crate::plan::Plan;
