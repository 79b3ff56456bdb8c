//! Released names, for callers that pass one pin instead of the committed pins.
#![expect(deprecated, reason = "they refer to each other")]

use std::net::SocketAddr;
use std::sync::Arc;

use guideway_plan::pin::{PinKey, Pins};
use guideway_plan::plan::{AffinityKind, Choice, NoChoice, Pool};

use super::{Affinities, Lookup, Pools};
use crate::core::slab::Key;
use crate::core::time::Micros;

#[doc(hidden)]
#[deprecated(note = "a committed pin overwrites the entry")]
pub type Disputes<'a> = dyn Fn(&PinKey, SocketAddr) -> bool + 'a;

#[doc(hidden)]
#[deprecated(note = "use `Lookup`")]
#[derive(Clone, Copy, Debug)]
pub struct Asker<'a> {
    pub pool: &'a Pool,
    pub key: PinKey,
    pub hash: u64,
    pub choice_hash: u64,
    pub pinned: Option<SocketAddr>,
}

#[doc(hidden)]
#[deprecated(note = "use the result of `Affinities::acquire`")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Taken {
    pub choice: Choice,
    pub place: Option<Key>,
    pub unsettled: bool,
}

#[doc(hidden)]
impl Affinities {
    #[deprecated(note = "use `acquire`")]
    pub fn take(&mut self, asker: Asker<'_>, now: Micros, disputes: &Disputes<'_>) -> Result<Taken, NoChoice> {
        self.take_with(asker, now, disputes, |choice| choice)
    }

    #[deprecated(note = "use `acquire`")]
    pub fn take_with(
        &mut self,
        asker: Asker<'_>,
        now: Micros,
        _: &Disputes<'_>,
        select: impl FnOnce(Choice) -> Choice,
    ) -> Result<Taken, NoChoice> {
        let (pool, key, hash) = (asker.pool, asker.key, asker.choice_hash);
        Arc::make_mut(&mut self.pools)
            .entry(pool.number)
            .or_insert_with(|| Arc::new(pool.clone()));
        let pins = Pins::from_iter(asker.pinned.map(|endpoint| (key, endpoint)));
        let (choice, place) = self.acquire(Lookup { pool, key, hash }, now, &pins, select)?;
        let unsettled = false;
        Ok(Taken {
            choice,
            place,
            unsettled,
        })
    }

    #[deprecated(note = "use `redispatch`")]
    pub fn settle(&mut self, slot: Key, endpoint: SocketAddr, redispatched: bool, _: Micros) {
        if let Some(from) = self
            .clients
            .get(slot)
            .and_then(|client| client.endpoint)
            .filter(|_| redispatched)
        {
            self.redispatch(slot, [from, endpoint], &Pins::default());
        }
    }

    #[deprecated(note = "a redispatch is pinned at once")]
    pub fn prove(&mut self, _: Micros, _: &Pools, _: &Disputes<'_>) {}

    #[deprecated(note = "set `pools` and use `scan`")]
    pub fn walk(&mut self, start: u32, count: u32, pools: &Pools, _: &Disputes<'_>) -> Option<u32> {
        let mut pools = pools.clone();
        pools.retain(|_, pool| pool.affinity.kind != AffinityKind::FiveTuple);
        self.pools = Arc::new(pools);
        self.scan(start, count, &Pins::default())
    }
}
