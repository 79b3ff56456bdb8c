//! The secret with which members authenticate the heartbeats of floating addresses.

use aws_lc_rs::hmac::{self, HMAC_SHA256};

use crate::authority::Authority;

impl Authority {
    /// Derived from the CA's key, which every member has, and useless for finding that key.
    pub fn heartbeat_secret(&self) -> Vec<u8> {
        let key = hmac::Key::new(HMAC_SHA256, self.key().der().secret_der());
        hmac::sign(&key, b"guideway heartbeat 1").as_ref().to_vec()
    }
}
