//! Keeps unanswered datagrams for a retry at another endpoint.
//!
//! Datagrams lie in a ring, where the newest takes the place of the oldest: a refusal comes back within a round trip, or after the
//! seconds in which the endpoint's neighbour was looked for in vain. One that has been written over is lost with the refusal, as
//! any datagram may be; an older one was taken, by an endpoint that answers nothing.

use std::num::NonZeroUsize;
use std::time::Duration;

use crate::core::time::Micros;

/// Bytes of the ring. With a hundred thousand questions to name servers in a second, each is there for 30 ms.
const ROOM: usize = 256 << 10;
/// A longer datagram is not kept: few paths carry one, and it would take the place of many.
const LONGEST: usize = 2048;
/// A refusal is of what was sent within this time. The kernel gives up a neighbour that does not answer after three seconds.
const REFUSED_WITHIN: Duration = Duration::from_secs(4);
/// Before each datagram lie its length, when it was sent, and the place of the one before it.
const HEADER: usize = size_of::<u16>() + size_of::<u64>() + size_of::<usize>();

/// The datagrams of one thread's flows.
#[derive(Debug, Default)]
pub struct Unanswered {
    /// Empty until there is something to keep.
    ring: Vec<u8>,
    /// Bytes written or passed over since the beginning.
    written: usize,
}

/// Where the last datagram of a flow lies that was kept; by default there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Last(Option<NonZeroUsize>);

impl Unanswered {
    /// Keeps a datagram of the flow whose last one is `before`; gives which is the last then.
    pub fn keep(&mut self, datagram: &[u8], before: Last, now: Micros) -> Last {
        let Some(length) = u16::try_from(datagram.len()).ok().filter(|_| datagram.len() <= LONGEST) else {
            return before;
        };
        if self.ring.is_empty() {
            self.ring.resize(ROOM, 0);
        }
        let whole = HEADER + datagram.len();
        if self.written % ROOM + whole > ROOM {
            self.written = self.written.next_multiple_of(ROOM);
        }
        let start = self.written % ROOM;
        let (header, bytes) = self.ring[start..start + whole].split_at_mut(HEADER);
        let (length_bytes, rest) = header.split_at_mut(size_of::<u16>());
        let (time, place) = rest.split_at_mut(size_of::<u64>());
        length_bytes.copy_from_slice(&length.to_le_bytes());
        time.copy_from_slice(&now.0.to_le_bytes());
        place.copy_from_slice(&before.0.map_or(0, NonZeroUsize::get).to_le_bytes());
        bytes.copy_from_slice(datagram);
        // One more than where it begins, since the first begins at 0.
        let last = Last(NonZeroUsize::new(self.written + 1));
        self.written += whole;
        last
    }

    /// The datagrams of a flow that are still there and may be refused now, in the order in which they came.
    pub fn of(&self, last: Last, now: Micros) -> Vec<Box<[u8]>> {
        let mut found = Vec::new();
        let mut next = last;
        while let Some((datagram, sent, before)) = self.read(next)
            && now.since(sent) <= REFUSED_WITHIN
        {
            found.push(datagram.into());
            next = before;
        }
        found.reverse();
        found
    }

    fn read(&self, last: Last) -> Option<(&[u8], Micros, Last)> {
        let begin = last.0?.get() - 1;
        if self.written - begin > ROOM {
            return None;
        }
        let (length, rest) = self.ring[begin % ROOM..].split_first_chunk()?;
        let (sent, rest) = rest.split_first_chunk()?;
        let (before, rest) = rest.split_first_chunk()?;
        let datagram = rest.get(..usize::from(u16::from_le_bytes(*length)))?;
        let before = Last(NonZeroUsize::new(usize::from_le_bytes(*before)));
        Some((datagram, Micros(u64::from_le_bytes(*sent)), before))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Micros = Micros(7_000_000);

    #[test]
    fn what_was_kept_comes_back_in_order_until_it_is_written_over() {
        let mut unanswered = Unanswered::default();
        assert!(unanswered.of(Last::default(), NOW).is_empty());
        let mut flows = [Last::default(); 2];
        for number in 0..6_u8 {
            let flow = &mut flows[usize::from(number % 2)];
            *flow = unanswered.keep(&[number; 3], *flow, NOW);
        }
        let of = |unanswered: &Unanswered, last| -> Vec<u8> {
            let found = unanswered.of(last, NOW);
            assert!(found.iter().all(|datagram| datagram.len() == 3));
            found.iter().map(|datagram| datagram[0]).collect()
        };
        assert_eq!(of(&unanswered, flows[0]), [0, 2, 4]);
        assert_eq!(of(&unanswered, flows[1]), [1, 3, 5]);
        // As much as there is room for: the first ones go.
        let long = [7; LONGEST];
        let mut kept = Vec::new();
        while !of(&unanswered, flows[0]).is_empty() {
            kept.push(unanswered.keep(&long, Last::default(), NOW));
        }
        assert!(kept.len() <= ROOM / LONGEST, "{}", kept.len());
        for last in &kept[1..] {
            assert_eq!(unanswered.of(*last, NOW), [Box::from(long)]);
        }
        // More than once around, in pieces that do not fit evenly.
        for number in 0..100_000_u32 {
            let bytes = number.to_le_bytes();
            let last = unanswered.keep(&bytes, Last::default(), NOW);
            assert_eq!(unanswered.of(last, NOW), [Box::from(bytes)]);
        }
        assert!(unanswered.of(flows[1], NOW).is_empty());
    }

    #[test]
    fn a_datagram_that_is_too_long_is_not_kept() {
        let mut unanswered = Unanswered::default();
        let last = unanswered.keep(b"short", Last::default(), NOW);
        assert_eq!(unanswered.keep(&[0; LONGEST + 1], last, NOW), last);
        assert_eq!(unanswered.keep(&[0; 70_000], last, NOW), last);
        assert_eq!(unanswered.of(last, NOW), [Box::from(*b"short")]);
        let empty = unanswered.keep(b"", last, NOW);
        assert_eq!(unanswered.of(empty, NOW).len(), 2);
    }

    #[test]
    fn what_was_sent_long_before_a_refusal_was_taken() {
        let mut unanswered = Unanswered::default();
        let taken = unanswered.keep(b"taken", Last::default(), Micros(0));
        let refused = unanswered.keep(b"refused", taken, NOW);
        assert_eq!(unanswered.of(refused, NOW), [Box::from(*b"refused")]);
        assert!(unanswered.of(taken, NOW).is_empty());
    }
}
