//! The secrets with which members authenticate the heartbeats of floating addresses, and sign SYN cookies.

use aws_lc_rs::hmac::{self, HMAC_SHA256};

use crate::authority::Authority;

impl Authority {
    /// A one-way derivation from the CA key, which every member has.
    pub fn heartbeat_secret(&self) -> Vec<u8> {
        let key = hmac::Key::new(HMAC_SHA256, self.key().der().secret_der());
        hmac::sign(&key, b"guideway heartbeat 1").as_ref().to_vec()
    }

    /// Another such derivation, for the SYN cookies of kernel forwarding.
    pub fn syn_cookie_secret(&self) -> [u8; 16] {
        let key = hmac::Key::new(HMAC_SHA256, self.key().der().secret_der());
        let tag = hmac::sign(&key, b"guideway syn cookie 1");
        std::array::from_fn(|index| tag.as_ref()[index])
    }
}
