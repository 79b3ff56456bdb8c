//! The PROXY header in the datagrams of a flow: in its first, or in each.
//!
//! A datagram with a header is another than the one that came, so it is put together in a buffer and leaves by a system call
//! whatever carries the others. One that becomes too long for a datagram, or for the path, is dropped and counted as any
//! other that is.

use guideway_model::node::Protocol;
use guideway_model::plan::ProxyVersion;

use super::Flows;
use crate::core::proxy_protocol::{self, Addresses, Message, Transport, Version};
use crate::core::session::Side;
use crate::core::slab::Key;
use crate::io::send_batch::Envelope;
use crate::io::uring::reactor::Reactor;
use crate::listener::session_ids::local_id;
use crate::listener::session_ids::session_name;

/// What goes before datagrams of a flow.
#[derive(Debug)]
pub(super) struct Heading {
    header: Box<[u8]>,
    /// Before each, not only the first.
    each: bool,
}

impl Flows {
    /// Makes the header of a new flow, if its endpoint is to get one.
    pub(super) fn head(&mut self, key: Key) {
        let Some(record) = self.records.get_mut(key) else {
            return;
        };
        let reach = record.lane.lane.endpoint(record.attempt, &self.shared);
        let Some(out) = reach.and_then(|reach| reach.terms.proxy) else {
            return;
        };
        // Version 1 has no form for datagrams.
        if out.version == ProxyVersion::V1 {
            return;
        }
        let name = session_name(&self.shared, local_id(Protocol::Udp, self.seat, key));
        let message = Message {
            addresses: Addresses::new(record.id.client(), record.id.dialled()),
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
        record.heading = Some(Box::new(Heading {
            header: header.into_boxed_slice(),
            each: out.each_datagram,
        }));
    }

    /// Sends the datagrams that are gathered for a flow with a header; `handed` are the bytes that they lie in, if those are
    /// not the ones received last.
    pub(super) fn forward_headed(&mut self, ring: &mut Option<Reactor>, flow: Key, handed: Option<&[u8]>) {
        let mut bytes = std::mem::take(&mut self.headed);
        bytes.clear();
        let received = handed.unwrap_or_else(|| self.received(ring.as_ref()));
        let heading = self.records.get(flow).and_then(|record| record.heading.as_deref());
        let mut places = Vec::with_capacity(self.gathered.len());
        for (number, place) in self.gathered.iter().enumerate() {
            let start = bytes.len();
            if let Some(heading) = heading.filter(|heading| heading.each || number == 0) {
                bytes.extend_from_slice(&heading.header);
            }
            bytes.extend_from_slice(&received[place.clone()]);
            places.push(start..bytes.len());
        }
        let Some(record) = self.records.get_mut(flow) else {
            return;
        };
        if record.heading.as_ref().is_some_and(|heading| !heading.each) {
            record.heading = None;
        }
        let envelope = Envelope {
            singly: record.singly[Side::Endpoint.index()],
            ..Envelope::default()
        };
        self.post.clear();
        self.post.push(0, envelope, places.into_iter());
        let mut reports = Vec::new();
        self.dispatch
            .send(&record.socket, &bytes, &self.post, |_, report| reports.push(report));
        record.handle_reports(&reports, &mut self.ledger);
        self.returned.extend(record.returned());
        self.headed = bytes;
    }
}
