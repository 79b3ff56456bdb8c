//! What sessions themselves tell of the health of an endpoint.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::plan::PoolId;

/// An endpoint that a node leaves out for what its sessions met there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ejection {
    /// Whose sessions pass by.
    pub pool: PoolId,
    /// Which endpoint.
    pub endpoint: SocketAddr,
    /// What its sessions met.
    pub cause: EjectionCause,
    /// For how much longer, in milliseconds.
    pub left_ms: u64,
}

/// What sessions met at an endpoint that is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EjectionCause {
    /// It did not accept, several times in a row.
    NotAccepting,
    /// It accepted and reset before its first byte, several times in a row.
    Resetting,
    /// Too many attempts failed, among others that did not.
    OftenFailing,
}

impl EjectionCause {
    /// The word in metrics and in the API.
    pub const fn word(self) -> &'static str {
        match self {
            EjectionCause::NotAccepting => "NotAccepting",
            EjectionCause::Resetting => "Resetting",
            EjectionCause::OftenFailing => "OftenFailing",
        }
    }
}
