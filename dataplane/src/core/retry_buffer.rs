//! Keeps unanswered datagrams for a retry at another endpoint.
//!
//! A ring buffer overwrites the oldest datagrams. An ICMP error arrives within one round trip, or after ARP or NDP
//! times out. An overwritten datagram is simply lost, and an older one is assumed to be delivered.

use std::num::NonZeroUsize;
use std::time::Duration;

use crate::core::time::Micros;

/// The buffer size. At 100 000 DNS queries per second, each is kept for 30 ms.
const ROOM: usize = 256 << 10;
/// Longer datagrams are not saved: they are rare, and each would displace many others.
const LONGEST: usize = 2048;
/// The maximum age for a retry. Neighbor resolution fails after three seconds.
const REFUSED_WITHIN: Duration = Duration::from_secs(4);
/// Each entry starts with its length, its send time and the position of the flow's previous entry.
const HEADER: usize = size_of::<u16>() + size_of::<u64>() + size_of::<usize>();

/// The datagrams of one namespace's flows on one worker.
#[derive(Debug, Default)]
pub(crate) struct RetryBuffer {
    /// Allocated on first use.
    ring: Vec<u8>,
    /// Total bytes written or skipped.
    written: usize,
}

/// The position of a flow's last saved datagram; none by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Last(Option<NonZeroUsize>);

impl RetryBuffer {
    /// Saves a datagram after the flow's entry `before`, and returns the new last entry.
    pub(crate) fn keep(&mut self, datagram: &[u8], before: Last, now: Micros) -> Last {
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
        let (time, position) = rest.split_at_mut(size_of::<u64>());
        length_bytes.copy_from_slice(&length.to_le_bytes());
        time.copy_from_slice(&now.0.to_le_bytes());
        position.copy_from_slice(&before.0.map_or(0, NonZeroUsize::get).to_le_bytes());
        bytes.copy_from_slice(datagram);
        // Offset by one, to be non-zero.
        let last = Last(NonZeroUsize::new(self.written + 1));
        self.written += whole;
        last
    }

    /// A flow's saved datagrams that are recent enough to retry, in arrival order.
    pub(crate) fn of(&self, last: Last, now: Micros) -> Vec<Box<[u8]>> {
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
    fn datagrams_stay_ordered_until_overwritten() {
        let mut unanswered = RetryBuffer::default();
        assert!(unanswered.of(Last::default(), NOW).is_empty());
        let mut flows = [Last::default(); 2];
        for number in 0..6_u8 {
            let flow = &mut flows[usize::from(number % 2)];
            *flow = unanswered.keep(&[number; 3], *flow, NOW);
        }
        let of = |unanswered: &RetryBuffer, last| -> Vec<u8> {
            let found = unanswered.of(last, NOW);
            assert!(found.iter().all(|datagram| datagram.len() == 3));
            found.iter().map(|datagram| datagram[0]).collect()
        };
        assert_eq!(of(&unanswered, flows[0]), [0, 2, 4]);
        assert_eq!(of(&unanswered, flows[1]), [1, 3, 5]);
        // Filling the buffer overwrites the oldest entries.
        let long = [7; LONGEST];
        let mut kept = Vec::new();
        while !of(&unanswered, flows[0]).is_empty() {
            kept.push(unanswered.keep(&long, Last::default(), NOW));
        }
        assert!(kept.len() <= ROOM / LONGEST, "{}", kept.len());
        for last in &kept[1..] {
            assert_eq!(unanswered.of(*last, NOW), [Box::from(long)]);
        }
        // Wrap around several times with a size that does not divide the buffer.
        for number in 0..100_000_u32 {
            let bytes = number.to_le_bytes();
            let last = unanswered.keep(&bytes, Last::default(), NOW);
            assert_eq!(unanswered.of(last, NOW), [Box::from(bytes)]);
        }
        assert!(unanswered.of(flows[1], NOW).is_empty());
    }

    #[test]
    fn datagram_that_is_too_long_is_not_kept() {
        let mut unanswered = RetryBuffer::default();
        let last = unanswered.keep(b"short", Last::default(), NOW);
        assert_eq!(unanswered.keep(&[0; LONGEST + 1], last, NOW), last);
        assert_eq!(unanswered.keep(&[0; 70_000], last, NOW), last);
        assert_eq!(unanswered.of(last, NOW), [Box::from(*b"short")]);
        let empty = unanswered.keep(b"", last, NOW);
        assert_eq!(unanswered.of(empty, NOW).len(), 2);
    }

    #[test]
    fn old_datagrams_are_not_retried() {
        let mut unanswered = RetryBuffer::default();
        let taken = unanswered.keep(b"taken", Last::default(), Micros(0));
        let refused = unanswered.keep(b"refused", taken, NOW);
        assert_eq!(unanswered.of(refused, NOW), [Box::from(*b"refused")]);
        assert!(unanswered.of(taken, NOW).is_empty());
    }
}
