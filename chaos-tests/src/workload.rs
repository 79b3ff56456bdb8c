//! The tests' own clients and servers. [`record`] keeps what they saw, for comparison with what the product reports.
//!
//! | servers | their clients | a server sends first |
//! |---|---|---|
//! | [`endpoint`], [`fleet`] | [`traffic`] | its label, as a line that real clients can show too |
//! | [`datagrams`], [`flow_group`] | the same modules | nothing, or its label |
//! | [`servers`] | [`clients`] | its box, and the addresses that it sees |
//! | [`transfer`] | the same module | nothing |
//! | real ones | [`churn`] | nothing |

pub mod churn;
pub mod clients;
pub mod datagrams;
pub mod endpoint;
pub mod fleet;
pub mod flow_group;
pub mod listen;
pub mod pool;
pub mod preamble;
pub mod reconnecting;
pub mod record;
pub mod servers;
pub mod stream;
pub mod traffic;
pub mod transfer;
