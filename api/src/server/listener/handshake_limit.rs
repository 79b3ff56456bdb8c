//! Limits pending TLS handshakes per client address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::http::client_address::limit_key;

/// Counts pending handshakes by address. The connection limit bounds its size.
#[derive(Debug)]
pub(super) struct HandshakeLimiter {
    max: usize,
    waiting: Mutex<BTreeMap<IpAddr, usize>>,
}

/// Counts one pending handshake until dropped.
#[derive(Debug)]
pub(super) struct PendingHandshake {
    handshake_limiter: Arc<HandshakeLimiter>,
    address: IpAddr,
}

impl HandshakeLimiter {
    /// Allows `max` pending handshakes per address.
    pub(super) fn new(max: usize) -> HandshakeLimiter {
        HandshakeLimiter {
            max,
            waiting: Mutex::default(),
        }
    }

    /// Returns `None` if the address is at its limit.
    pub(super) fn try_acquire(self: &Arc<Self>, address: IpAddr) -> Option<PendingHandshake> {
        let address = limit_key(address);
        let mut waiting = self.lock();
        let count = waiting.entry(address).or_default();
        if *count >= self.max {
            return None;
        }
        *count += 1;
        drop(waiting);
        Some(PendingHandshake {
            handshake_limiter: Arc::clone(self),
            address,
        })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<IpAddr, usize>> {
        // Nothing under the lock panics.
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for PendingHandshake {
    fn drop(&mut self) {
        let mut waiting = self.handshake_limiter.lock();
        if let Some(count) = waiting.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                waiting.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_is_per_address_and_released_on_drop() {
        let handshake_limiter = Arc::new(HandshakeLimiter::new(2));
        let address = |last| IpAddr::from([192, 0, 2, last]);
        let held = [1, 1, 2].map(|last| handshake_limiter.try_acquire(address(last)));
        assert!(held.iter().all(Option::is_some));
        assert!(handshake_limiter.try_acquire(address(1)).is_none());
        drop(held);
        assert!(handshake_limiter.try_acquire(address(1)).is_some());
        assert!(handshake_limiter.lock().is_empty(), "idle addresses are removed");
    }
}
