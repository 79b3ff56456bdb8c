//! Limits pending TLS handshakes per client address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::http::client_address::counted_address;

/// Who stands there. It has no more entries than there are connections.
#[derive(Debug)]
pub(super) struct HandshakeLimiter {
    most: usize,
    waiting: Mutex<BTreeMap<IpAddr, usize>>,
}

/// One of them, until it is dropped.
#[derive(Debug)]
pub(super) struct Waiting {
    doorstep: Arc<HandshakeLimiter>,
    address: IpAddr,
}

impl HandshakeLimiter {
    /// For at most so many of one address.
    pub(super) fn new(most: usize) -> HandshakeLimiter {
        HandshakeLimiter {
            most,
            waiting: Mutex::default(),
        }
    }

    /// A place for one more of this address, if there is one.
    pub(super) fn enter(self: &Arc<Self>, address: IpAddr) -> Option<Waiting> {
        let address = counted_address(address);
        let mut waiting = self.lock();
        let count = waiting.entry(address).or_default();
        if *count >= self.most {
            return None;
        }
        *count += 1;
        drop(waiting);
        Some(Waiting {
            doorstep: Arc::clone(self),
            address,
        })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<IpAddr, usize>> {
        // Nothing under the lock panics.
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut waiting = self.doorstep.lock();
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
    fn an_address_has_so_many_places_and_gets_them_back() {
        let doorstep = Arc::new(HandshakeLimiter::new(2));
        let address = |last| IpAddr::from([192, 0, 2, last]);
        let held = [1, 1, 2].map(|last| doorstep.enter(address(last)));
        assert!(held.iter().all(Option::is_some));
        assert!(doorstep.enter(address(1)).is_none());
        drop(held);
        assert!(doorstep.enter(address(1)).is_some());
        assert!(doorstep.lock().is_empty(), "nothing is kept of who has gone");
    }
}
