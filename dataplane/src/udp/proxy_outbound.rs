//! The PROXY header in the datagrams of a flow: in its first, or in each.
//!
//! A datagram with a header is another than the one that came, so it is put together in a buffer and leaves by a system call
//! whatever carries the others. One that becomes too long for a datagram, or for the path, is dropped and counted as any
//! other that is.

use std::ops::Range;

use guideway_model::node::Protocol;
use guideway_model::plan::ProxyVersion;

use crate::core::proxy_protocol::{self, Addresses, Message, Transport, Version};
use crate::core::slab::Key;
use crate::listener::session_ids::{local_id, session_name};
use crate::state::Shared;
use crate::udp::record::Record;

/// What goes before datagrams of a flow.
#[derive(Debug)]
pub(super) struct Heading {
    header: Box<[u8]>,
    /// Before each, not only the first.
    pub(super) each: bool,
}

impl Heading {
    /// Copies `datagrams` from `received` to `out` with the header prepended, and updates their ranges.
    pub(super) fn prepend(&self, received: &[u8], datagrams: &mut [Range<usize>], out: &mut Vec<u8>) {
        out.clear();
        for (number, range) in datagrams.iter_mut().enumerate() {
            let start = out.len();
            if self.each || number == 0 {
                out.extend_from_slice(&self.header);
            }
            out.extend_from_slice(&received[range.clone()]);
            *range = start..out.len();
        }
    }
}

impl Record {
    /// Makes the header of a new flow, if its endpoint is to get one.
    pub(super) fn prepare_proxy_header(&mut self, shared: &Shared, seat: usize, key: Key) {
        let reach = self.lane.lane.endpoint(self.attempt, shared);
        let Some(out) = reach.and_then(|reach| reach.terms.proxy) else {
            return;
        };
        // Version 1 has no form for datagrams.
        if out.version == ProxyVersion::V1 {
            return;
        }
        let name = session_name(shared, local_id(Protocol::Udp, seat, key));
        let message = Message {
            addresses: Addresses::new(self.id.client(), self.id.dialled()),
            transport: Transport::Datagram,
            authority: None,
            protocol: None,
            unique_id: &name,
            secured: None,
            passed_on: None,
            checked: out.checksum,
        };
        let mut header = Vec::new();
        proxy_protocol::encode(Version::V2, &message, &mut header);
        self.heading = Some(Box::new(Heading {
            header: header.into_boxed_slice(),
            each: out.each_datagram,
        }));
    }
}
