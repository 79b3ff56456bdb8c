//! Interns pinned endpoints, so that a hold stores only a number.

use std::net::SocketAddr;
use std::ops::Bound;

use imbl::{OrdMap, OrdSet};

use super::PoolNumber;

/// The ID of an interned endpoint, valid while a hold references it. Node-local and never exposed.
pub(super) type Number = u32;

/// The endpoints in use.
#[derive(Clone, Debug, Default)]
pub(super) struct Endpoints {
    numbers: OrdMap<(PoolNumber, SocketAddr), Number>,
    used: OrdMap<Number, Used>,
    /// Free IDs below the highest one in use.
    free: OrdSet<Number>,
}

/// One endpoint of one pool.
#[derive(Clone, Copy, Debug)]
struct Used {
    pool: PoolNumber,
    address: SocketAddr,
    holds: usize,
}

impl Endpoints {
    pub(super) fn address(&self, number: Number) -> Option<SocketAddr> {
        self.used.get(&number).map(|used| used.address)
    }

    /// The ID of an endpoint, if it is interned.
    pub(super) fn number(&self, pool: PoolNumber, address: SocketAddr) -> Option<Number> {
        self.numbers.get(&(pool, address)).copied()
    }

    /// The pinned endpoints of a pool.
    pub(super) fn of_pool(&self, pool: PoolNumber) -> impl Iterator<Item = SocketAddr> {
        self.entries_of(pool).map(|(address, _)| address)
    }

    /// Interns an endpoint and increments its reference count.
    pub(super) fn take(&mut self, pool: PoolNumber, address: SocketAddr) -> Number {
        if let Some(number) = self.number(pool, address) {
            if let Some(used) = self.used.get_mut(&number) {
                used.holds += 1;
            }
            return number;
        }
        let number = match self.free.get_min().copied() {
            Some(number) => {
                self.free.remove(&number);
                number
            }
            // With no free ID, the IDs are contiguous. The hold limit prevents overflow.
            None => self
                .used
                .get_max()
                .map_or(0, |(greatest, _)| greatest.saturating_add(1)),
        };
        self.numbers.insert((pool, address), number);
        let holds = 1;
        self.used.insert(number, Used { pool, address, holds });
        number
    }

    /// Drops `holds` references to an endpoint, and removes it at zero.
    pub(super) fn release(&mut self, number: Number, holds: usize) {
        let Some(used) = self.used.get_mut(&number) else {
            return;
        };
        used.holds = used.holds.saturating_sub(holds);
        if used.holds == 0 {
            let key = (used.pool, used.address);
            self.forget(key, number);
        }
    }

    /// Removes every endpoint of a pool.
    pub(super) fn forget_pool(&mut self, pool: PoolNumber) {
        let entries: Vec<(SocketAddr, Number)> = self.entries_of(pool).collect();
        for (address, number) in entries {
            self.forget((pool, address), number);
        }
    }

    fn forget(&mut self, key: (PoolNumber, SocketAddr), number: Number) {
        self.numbers.remove(&key);
        self.used.remove(&number);
        self.free.insert(number);
        // Trim free IDs above the highest one in use.
        let end = self
            .used
            .get_max()
            .map_or(0, |(greatest, _)| greatest.saturating_add(1));
        while let Some(last) = self.free.get_max().copied().filter(|last| *last >= end) {
            self.free.remove(&last);
        }
    }

    fn entries_of(&self, pool: PoolNumber) -> impl Iterator<Item = (SocketAddr, Number)> {
        let minimum = SocketAddr::from(([0, 0, 0, 0], 0));
        let start = Bound::Included((pool, minimum));
        self.numbers
            .range((start, Bound::Unbounded))
            .take_while(move |((other, _), _)| *other == pool)
            .map(|((_, address), number)| (*address, *number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn freed_numbers_are_reused() {
        let mut endpoints = Endpoints::default();
        let pool = PoolNumber(7);
        let at = |port| SocketAddr::from(([10, 0, 0, 1], port));
        assert_eq!([1, 2, 3, 2].map(|port| endpoints.take(pool, at(port))), [0, 1, 2, 1]);
        assert_eq!(endpoints.take(PoolNumber(8), at(1)), 3, "each pool has its own entries");
        endpoints.release(1, 1);
        assert_eq!(endpoints.address(1), Some(at(2)));
        endpoints.release(1, 1);
        assert_eq!(endpoints.address(1), None);
        assert_eq!(endpoints.take(pool, at(9)), 1);
        endpoints.forget_pool(pool);
        assert_eq!(endpoints.of_pool(pool).count(), 0);
        assert_eq!(endpoints.number(PoolNumber(8), at(1)), Some(3));
        assert_eq!([4, 5, 6, 7].map(|port| endpoints.take(pool, at(port))), [0, 1, 2, 4]);
        endpoints.forget_pool(pool);
        endpoints.forget_pool(PoolNumber(8));
        assert!(endpoints.free.is_empty(), "the free list is trimmed");
    }
}
