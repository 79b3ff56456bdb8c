//! Reference counts of the pins that active sessions need.
//!
//! Level-triggered: each key has a desired endpoint and a last reported one, and is pending while they differ. A pin
//! that comes and goes between two reads is never reported, so pending changes are bounded by the desired and reported
//! pins.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use guideway_plan::pin::{PinKey, Replacement};

use crate::core::time::Micros;

/// The minimum age for pinning a redispatched session, since most of them end soon.
pub(crate) const PROVEN: Duration = Duration::from_secs(5);

/// A single request and reply finish within this time.
const SINGLE_EXCHANGE: Duration = Duration::from_secs(1);

/// Whether a redispatched flow has been active long enough for a pin. A single exchange does not qualify, although its
/// record lives on.
pub fn is_proven(opened: Micros, touched: Micros, now: Micros) -> bool {
    opened.after(PROVEN) <= now && touched > opened.after(SINGLE_EXCHANGE)
}

/// A pin reference is added, moved or released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    /// The pinned key.
    pub key: PinKey,
    /// The endpoint that loses a reference.
    pub from: Option<SocketAddr>,
    /// The endpoint that gains a reference.
    pub to: Option<SocketAddr>,
}

#[derive(Debug, Default)]
struct Need {
    /// Reference counts per endpoint; the oldest wins, unless a redispatch replaces it. Two flows share a key if a
    /// client sends to two addresses of a node, and two affinity entries after a change of mode.
    wanted: Wanted,
    reported: Option<SocketAddr>,
}

/// Nearly always one endpoint, so the first has no allocation of its own.
#[derive(Debug, Default)]
struct Wanted {
    first: Option<(SocketAddr, u32)>,
    others: Vec<(SocketAddr, u32)>,
}

/// The desired pins, by key.
#[derive(Debug, Default)]
pub struct Needs {
    keys: BTreeMap<PinKey, Need>,
    unreported: BTreeSet<PinKey>,
    needed: usize,
}

impl Needs {
    /// Applies a change.
    pub fn change(&mut self, change: Move) {
        if change.from == change.to {
            return;
        }
        self.update(change.key, |wanted| {
            change.to.into_iter().for_each(|endpoint| wanted.add(endpoint));
            change.from.into_iter().for_each(|endpoint| wanted.remove(endpoint));
        });
    }

    /// Gives the endpoint of a replacement precedence over the key's other references.
    pub fn prefer(&mut self, replacement: &Replacement) {
        self.update(replacement.key, |wanted| wanted.prefer(replacement.endpoint));
    }

    fn update(&mut self, key: PinKey, change: impl FnOnce(&mut Wanted)) {
        let need = self.keys.entry(key).or_default();
        let before = need.wanted.endpoint();
        change(&mut need.wanted);
        let after = need.wanted.endpoint();
        if after == need.reported {
            self.unreported.remove(&key);
        } else {
            self.unreported.insert(key);
        }
        if after.is_none() && need.reported.is_none() {
            self.keys.remove(&key);
        }
        self.needed = self.needed + usize::from(after.is_some()) - usize::from(before.is_some());
    }

    /// Takes at most `most` changes out: the newest endpoint of each key, or `None` if it is not needed any more.
    pub fn take_changes(&mut self, most: usize, into: &mut Vec<(PinKey, Option<SocketAddr>)>) {
        for _ in 0..most {
            let Some(key) = self.unreported.pop_first() else { return };
            let Some(need) = self.keys.get_mut(&key) else { continue };
            let endpoint = need.wanted.endpoint();
            need.reported = endpoint;
            if endpoint.is_none() {
                self.keys.remove(&key);
            }
            into.push((key, endpoint));
        }
    }

    /// All desired pins.
    pub fn all(&self) -> impl Iterator<Item = (PinKey, SocketAddr)> {
        let keys = self.keys.iter();
        keys.filter_map(|(key, need)| Some((*key, need.wanted.endpoint()?)))
    }

    /// The number of desired pins.
    pub fn len(&self) -> usize {
        self.needed
    }

    /// Whether nothing is needed.
    pub fn is_empty(&self) -> bool {
        self.needed == 0
    }

    /// The number of unreported changes.
    pub(crate) fn untold(&self) -> usize {
        self.unreported.len()
    }
}

impl Wanted {
    fn endpoint(&self) -> Option<SocketAddr> {
        self.first.map(|(endpoint, _)| endpoint)
    }

    fn add(&mut self, endpoint: SocketAddr) {
        let mut all = self.first.iter_mut().chain(&mut self.others);
        if let Some((_, count)) = all.find(|(other, _)| *other == endpoint) {
            *count += 1;
        } else if self.first.is_none() {
            self.first = Some((endpoint, 1));
        } else {
            self.others.push((endpoint, 1));
        }
    }

    fn prefer(&mut self, endpoint: SocketAddr) {
        let other = self.others.iter_mut().find(|(other, _)| *other == endpoint);
        if let Some((first, other)) = self.first.as_mut().zip(other) {
            std::mem::swap(first, other);
        }
    }

    fn remove(&mut self, endpoint: SocketAddr) {
        let mut all = self.first.iter_mut().chain(&mut self.others);
        let Some((_, count)) = all.find(|(other, _)| *other == endpoint) else {
            return;
        };
        *count -= 1;
        if *count > 0 {
            return;
        }
        self.others.retain(|(other, _)| *other != endpoint);
        if self.endpoint() == Some(endpoint) {
            self.first = (!self.others.is_empty()).then(|| self.others.remove(0));
        }
    }
}

#[cfg(test)]
mod tests {
    use guideway_plan::flow::FlowKey;
    use guideway_plan::node::Protocol;
    use guideway_plan::pin::PoolNumber;

    use super::*;

    fn key(port: u16) -> PinKey {
        PinKey {
            pool: PoolNumber(1),
            flow: FlowKey::five_tuple(Protocol::Udp, 53, ([192, 0, 2, 1], port).into()),
        }
    }

    fn endpoint(last: u8) -> Option<SocketAddr> {
        Some(([10, 0, 0, last], 53).into())
    }

    fn change(needs: &mut Needs, port: u16, from: Option<SocketAddr>, to: Option<SocketAddr>) {
        needs.change(Move {
            key: key(port),
            from,
            to,
        });
    }

    fn changes(needs: &mut Needs, most: usize) -> Vec<(PinKey, Option<SocketAddr>)> {
        let mut taken = Vec::new();
        needs.take_changes(most, &mut taken);
        taken
    }

    #[test]
    fn latest_value_is_reported_once() {
        let mut needs = Needs::default();
        change(&mut needs, 1, None, endpoint(1));
        change(&mut needs, 2, None, endpoint(2));
        change(&mut needs, 1, endpoint(1), endpoint(3));
        assert_eq!(changes(&mut needs, 1), [(key(1), endpoint(3))]);
        assert_eq!(changes(&mut needs, 9), [(key(2), endpoint(2))]);
        assert_eq!(changes(&mut needs, 9), []);
        change(&mut needs, 1, endpoint(3), None);
        assert_eq!((needs.len(), needs.untold()), (1, 1));
        assert_eq!(changes(&mut needs, 9), [(key(1), None)]);
        assert_eq!(needs.all().collect::<Vec<_>>(), [(key(2), endpoint(2).expect("some"))]);
        assert_eq!(needs.keys.len(), 1);
    }

    #[test]
    fn transient_pins_are_not_reported() {
        let mut needs = Needs::default();
        for port in 1..100 {
            change(&mut needs, port, None, endpoint(1));
            change(&mut needs, port, endpoint(1), None);
        }
        assert!(needs.is_empty() && needs.keys.is_empty() && needs.untold() == 0);
        change(&mut needs, 1, None, endpoint(1));
        changes(&mut needs, 9);
        change(&mut needs, 1, endpoint(1), None);
        change(&mut needs, 1, None, endpoint(1));
        assert_eq!(changes(&mut needs, 9), []);
    }

    #[test]
    fn pin_lasts_until_last_release() {
        let mut needs = Needs::default();
        change(&mut needs, 1, None, endpoint(1));
        change(&mut needs, 1, None, endpoint(1));
        change(&mut needs, 1, None, endpoint(2));
        assert_eq!(changes(&mut needs, 9), [(key(1), endpoint(1))]);
        change(&mut needs, 1, endpoint(1), None);
        assert_eq!(changes(&mut needs, 9), []);
        change(&mut needs, 1, endpoint(1), None);
        assert_eq!(changes(&mut needs, 9), [(key(1), endpoint(2))]);
        // Releasing an unknown endpoint changes nothing.
        change(&mut needs, 1, endpoint(7), None);
        assert_eq!(needs.len(), 1);
        change(&mut needs, 1, endpoint(2), None);
        assert_eq!(changes(&mut needs, 9), [(key(1), None)]);
        assert!(needs.keys.is_empty());
    }
}
