//! Rate limit on failed authentication, per client address.
//!
//! Secrets have 256 random bits and cannot be guessed, so this only slows down clients that keep retrying bad
//! credentials.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::http::auth_failure::Refused;
use crate::http::client_address::limit_key;
use crate::http::status::Status;

/// Maximum tracked addresses. At the limit, the one with the oldest failure is evicted.
const MAX_ADDRESSES: usize = 4096;

/// Failed sign-ins by address.
pub(crate) struct LoginThrottle {
    /// Failures allowed before an address is throttled.
    burst: u32,
    /// Time for the failure count to decay by one.
    decay_interval: Duration,
    failures: Mutex<BTreeMap<IpAddr, Failures>>,
}

/// An address's decaying failure count.
struct Failures {
    count: u32,
    last: Instant,
}

impl LoginThrottle {
    /// Allows `burst` failures, then one per `decay_interval`.
    pub(crate) fn new(burst: u32, decay_interval: Duration) -> LoginThrottle {
        LoginThrottle {
            burst,
            decay_interval,
            failures: Mutex::new(BTreeMap::new()),
        }
    }

    /// Fails with 429 if the address is throttled.
    pub(crate) fn check(&self, address: Option<IpAddr>) -> Result<(), Refused> {
        let Some(address) = address.map(limit_key) else {
            return Ok(());
        };
        let mut table = self.lock();
        let Some(failures) = table.get_mut(&address) else {
            return Ok(());
        };
        failures.decay(self.decay_interval);
        match failures.count {
            0 => {
                table.remove(&address);
                Ok(())
            }
            count if count < self.burst => Ok(()),
            _ => Err(Refused::limited(
                Status::too_many_requests(format!(
                    "authentication failed, and there have been too many failures from {address}; retry at most once \
                     every {} seconds, or use valid credentials",
                    self.decay_interval.as_secs().max(1)
                ))
                .retry_after(self.decay_interval),
            )),
        }
    }

    /// Records a failure.
    pub(crate) fn failed(&self, address: Option<IpAddr>) {
        let Some(address) = address.map(limit_key) else {
            return;
        };
        let mut table = self.lock();
        if !table.contains_key(&address) && table.len() >= MAX_ADDRESSES {
            let oldest = table.iter().min_by_key(|(_, failures)| failures.last);
            if let Some(oldest) = oldest.map(|(address, _)| *address) {
                table.remove(&oldest);
            }
        }
        let now = Instant::now();
        let failures = table.entry(address).or_insert(Failures { count: 0, last: now });
        failures.count = failures.count.saturating_add(1).min(self.burst);
        failures.last = now;
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<IpAddr, Failures>> {
        // Nothing under the lock panics halfway through a change.
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Failures {
    fn decay(&mut self, each: Duration) {
        let passed = self.last.elapsed().as_nanos() / each.as_nanos().max(1);
        if passed > 0 {
            self.count = self.count.saturating_sub(u32::try_from(passed).unwrap_or(u32::MAX));
            self.last = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> Option<IpAddr> {
        Some(text.parse().expect("an address"))
    }

    #[test]
    fn throttle_applies_per_address_after_burst() {
        let limit = LoginThrottle::new(3, Duration::from_secs(3600));
        for _ in 0..3 {
            assert!(limit.check(address("192.0.2.1")).is_ok());
            limit.failed(address("192.0.2.1"));
        }
        assert!(limit.check(address("192.0.2.1")).is_err());
        assert!(limit.check(address("::ffff:192.0.2.1")).is_err());
        assert!(limit.check(address("192.0.2.2")).is_ok());
    }

    #[test]
    fn ipv6_prefix_shares_one_limit() {
        let limit = LoginThrottle::new(1, Duration::from_secs(3600));
        limit.failed(address("2001:db8::1"));
        assert!(limit.check(address("2001:db8::ffff:1")).is_err());
        assert!(limit.check(address("2001:db8:0:1::1")).is_ok());
    }

    #[test]
    fn failure_count_decays() {
        let limit = LoginThrottle::new(1, Duration::from_nanos(1));
        limit.failed(address("192.0.2.1"));
        assert!(limit.check(address("192.0.2.1")).is_ok());
    }

    #[test]
    fn the_table_is_bounded() {
        let limit = LoginThrottle::new(1, Duration::from_secs(3600));
        for number in 0..u32::try_from(MAX_ADDRESSES).expect("fits") + 10 {
            limit.failed(Some(IpAddr::from(number.to_be_bytes())));
        }
        assert_eq!(limit.lock().len(), MAX_ADDRESSES);
        assert!(
            limit.check(address("0.0.0.0")).is_ok(),
            "the oldest address was evicted"
        );
    }
}
