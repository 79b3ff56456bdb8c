//! Pin reconciliation. [`Reconciler`] proposes the difference between a node's desired and replicated pins, and reports
//! when the node has prepared a generation.

mod difference;
#[cfg(test)]
mod fixture;
mod preparation;
mod reconciler;

pub use preparation::Ended;
pub use reconciler::{Answer, Reconciler, View};
