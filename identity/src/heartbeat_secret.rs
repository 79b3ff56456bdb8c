//! The secret with which members authenticate the heartbeats of floating addresses.

use aws_lc_rs::hmac::{self, HMAC_SHA256};

use crate::authority::Authority;

impl Authority {
    /// A one-way derivation from the CA key, which every member has.
    pub fn heartbeat_secret(&self) -> Vec<u8> {
        let key = hmac::Key::new(HMAC_SHA256, self.key().der().secret_der());
        hmac::sign(&key, b"guideway heartbeat 1").as_ref().to_vec()
    }
}
