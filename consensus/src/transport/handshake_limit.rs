//! Limits pending TLS handshakes, in all and per address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Maximum pending handshakes; further connections are closed.
const MAX_PENDING: u32 = 64;
/// The same limit for one source address.
const MAX_PENDING_PER_ADDRESS: u32 = 16;
/// Minimum interval between log lines of one kind. The next line reports how many were suppressed.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct HandshakeLimiter {
    waiting: Mutex<BTreeMap<IpAddr, u32>>,
    written: Mutex<BTreeMap<&'static str, Line>>,
}

#[derive(Debug)]
struct Line {
    last: Instant,
    suppressed: u64,
}

/// One pending handshake, released on drop.
#[derive(Debug)]
pub(super) struct HandshakePermit {
    limiter: Arc<HandshakeLimiter>,
    address: IpAddr,
}

impl HandshakeLimiter {
    /// Returns `None` if the total or the per-address limit is reached.
    pub(super) fn try_acquire(self: &Arc<Self>, address: IpAddr) -> Option<HandshakePermit> {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let all: u32 = waiting.values().sum();
        let own = waiting.get(&address).copied().unwrap_or_default();
        if all >= MAX_PENDING || own >= MAX_PENDING_PER_ADDRESS {
            return None;
        }
        waiting.insert(address, own + 1);
        Some(HandshakePermit {
            limiter: self.clone(),
            address,
        })
    }

    /// Returns the number of suppressed lines if one of this kind may be logged now.
    pub(super) fn should_log(&self, kind: &'static str, now: Instant) -> Option<u64> {
        let mut written = self.written.lock().unwrap_or_else(PoisonError::into_inner);
        match written.get_mut(kind) {
            Some(line) if now.saturating_duration_since(line.last) < LOG_INTERVAL => {
                line.suppressed += 1;
                None
            }
            line => {
                let before = line.map_or(0, |line| line.suppressed);
                written.insert(
                    kind,
                    Line {
                        last: now,
                        suppressed: 0,
                    },
                );
                Some(before)
            }
        }
    }
}

impl Drop for HandshakePermit {
    fn drop(&mut self) {
        let mut waiting = self.limiter.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(own) = waiting.get_mut(&self.address) {
            *own -= 1;
            if *own == 0 {
                waiting.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permits_are_limited_and_released() {
        let limiter = Arc::new(HandshakeLimiter::default());
        let address = |last: u8| IpAddr::from([10, 0, 0, last]);
        let mut permits: Vec<HandshakePermit> = (0..MAX_PENDING_PER_ADDRESS)
            .filter_map(|_| limiter.try_acquire(address(1)))
            .collect();
        assert_eq!(permits.len(), 16);
        assert!(
            limiter.try_acquire(address(1)).is_none(),
            "the per-address limit is reached"
        );
        assert!(
            limiter.try_acquire(address(2)).is_some(),
            "other addresses are unaffected"
        );
        permits.extend(
            (2..6)
                .flat_map(|last| (0..MAX_PENDING_PER_ADDRESS).map(move |_| last))
                .filter_map(|last| limiter.try_acquire(address(last))),
        );
        assert_eq!(permits.len(), 64);
        assert!(limiter.try_acquire(address(9)).is_none(), "the total limit is reached");
        permits.clear();
        assert!(limiter.try_acquire(address(9)).is_some());
        assert!(
            limiter.waiting.lock().expect("not poisoned").is_empty(),
            "released and rejected handshakes leave no entry"
        );
    }

    #[test]
    fn suppressed_log_lines_are_counted() {
        let limiter = HandshakeLimiter::default();
        let start = Instant::now();
        assert_eq!(limiter.should_log("a", start), Some(0));
        assert_eq!(limiter.should_log("a", start), None);
        assert_eq!(limiter.should_log("b", start), Some(0));
        assert_eq!(limiter.should_log("a", start + LOG_INTERVAL), Some(1));
    }
}
