//! Passive health checks (outlier detection).

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::plan::PoolId;

/// An endpoint that one node's passive check has ejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ejection {
    /// The pool that it is ejected from.
    pub pool: PoolId,
    /// The ejected endpoint.
    pub endpoint: SocketAddr,
    /// The reason for the ejection.
    pub cause: EjectionCause,
    /// Remaining ejection time in milliseconds.
    pub left_ms: u64,
}

/// Why an endpoint was ejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EjectionCause {
    /// Consecutive connect failures.
    NotAccepting,
    /// Consecutive resets before the first response byte.
    Resetting,
    /// The failure percentage reached its threshold.
    OftenFailing,
}

impl EjectionCause {
    /// The label in metrics and in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            EjectionCause::NotAccepting => "NotAccepting",
            EjectionCause::Resetting => "Resetting",
            EjectionCause::OftenFailing => "OftenFailing",
        }
    }
}
