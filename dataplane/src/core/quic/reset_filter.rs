//! Withholds the stateless resets that copies of a client's datagram provoke (RFC 9000, 10.3).
//!
//! Endpoints that share a reset key have valid tokens for each other's connections, so the one that gets a copy by mistake would end the
//! connection. A reset looks like any short header, but has random bytes in place of the client's connection ID. So while a flow gets
//! copies, a reply passes only with an ID that has been seen before.

use std::time::Duration;

use super::header::Header;
use crate::core::time::Micros;

/// How long after a copy its reset may arrive.
const WINDOW: Duration = Duration::from_secs(2);
/// The length of each list of IDs; the oldest is forgotten.
const MAX_IDS: usize = 16;
/// A flow that began after the handshake learns the client's ID from this many replies. More would make random bytes repeat.
const FIRST_REPLIES: usize = 4;

/// The start of a connection ID.
type Prefix = [u8; 4];

/// The filter of one flow.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResetFilter {
    active_until: Micros,
    /// The client's IDs that a long header or two replies have had, newest first. If a client's are too short, it stays empty.
    confirmed: Vec<Prefix>,
    seen_once: Vec<Prefix>,
    has_handshake: bool,
}

impl ResetFilter {
    /// Call when a datagram for this flow goes to another too.
    pub(crate) fn on_copy(&mut self, now: Micros) {
        self.active_until = now.after(WINDOW);
    }

    pub(crate) fn is_active(&self, now: Micros) -> bool {
        now < self.active_until && !self.confirmed.is_empty()
    }

    fn lacks_first_id(&self) -> bool {
        !self.has_handshake && self.confirmed.is_empty() && self.seen_once.len() < FIRST_REPLIES
    }

    /// Learns from a datagram of the endpoint.
    #[inline]
    pub(crate) fn on_reply(&mut self, datagram: &[u8], now: Micros) {
        match Header::parse(datagram) {
            Some(Header::Long(long)) => {
                self.has_handshake = true;
                add(&mut self.confirmed, long.destination.first_chunk());
            }
            Some(Header::Short(rest)) if self.is_active(now) || self.lacks_first_id() => {
                let id = rest.first_chunk().filter(|id| !self.confirmed.contains(id));
                match id.is_some_and(|id| self.seen_once.contains(id)) {
                    true => add(&mut self.confirmed, id),
                    false => add(&mut self.seen_once, id),
                }
            }
            Some(Header::Short(_)) | None => {}
        }
    }

    /// Whether a datagram of the endpoint may be a stateless reset.
    pub(crate) fn is_suspect(&self, datagram: &[u8]) -> bool {
        matches!(Header::parse(datagram), Some(Header::Short(rest)) if rest.first_chunk().is_none_or(|id| !self.confirmed.contains(id)))
    }
}

fn add(ids: &mut Vec<Prefix>, id: Option<&Prefix>) {
    if let Some(id) = id.filter(|id| !ids.contains(id)) {
        ids.truncate(MAX_IDS - 1);
        ids.insert(0, *id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_handshake(client_id: &[u8]) -> ResetFilter {
        let length = u8::try_from(client_id.len()).expect("an ID");
        let mut filter = ResetFilter::default();
        filter.on_reply(&[&[0xc0, 0, 0, 0, 1, length], client_id, &[0]].concat(), Micros(0));
        filter.on_copy(Micros(0));
        filter
    }

    #[test]
    fn only_repeated_ids_pass_while_datagrams_are_copied() {
        let mut filter = after_handshake(&[1; 8]);
        let mut passes = |id: u8| {
            let datagram = [&[0x40][..], &[id; 30]].concat();
            filter.on_reply(&datagram, Micros(1));
            !filter.is_suspect(&datagram)
        };
        assert_eq!(
            [1, 2, 3, 2, 4, 2].map(&mut passes),
            [true, false, false, true, false, true]
        );
        assert!(filter.is_active(Micros(1)) && !filter.is_active(Micros(0).after(WINDOW)));
    }

    #[test]
    fn flow_after_a_rebinding_learns_from_its_first_replies() {
        let learns = |ids: &[u8]| {
            let mut filter = ResetFilter::default();
            for id in ids {
                filter.on_reply(&[&[0x40][..], &[*id; 30]].concat(), Micros(0));
            }
            filter.on_copy(Micros(0));
            filter.is_active(Micros(1))
        };
        assert!(learns(&[1, 1]) && !learns(&[1, 2, 3, 4, 1]));
    }

    #[test]
    fn client_without_ids_is_not_filtered() {
        assert!(!after_handshake(&[]).is_active(Micros(1)));
    }
}
