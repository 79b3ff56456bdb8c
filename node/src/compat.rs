//! Old names that earlier releases exported.

#[deprecated(note = "use `guideway_node::lifecycle`")]
#[doc(hidden)]
pub mod node {
    pub use crate::lifecycle::{Node, StartError, StopReport, TakeOverError, TaskEnded};
}
