//! The planner of Rebalances: a control loop that the leader runs in rounds.
//!
//! In each round every node sends a [`NodeCount`], the [`Planner`] turns the counts into a [`Step`], the leader commits the step's
//! status, and then the nodes close what the step orders. The status has all that a new leader needs to go on.

mod count;
mod distribution;
mod error_monitor;
mod planner;
mod recovery;
mod verdict;

pub use self::count::{CloseOrder, Closes, NodeCount, first_to_close, idlest};
pub use self::planner::{Planner, ROUND, Step};
